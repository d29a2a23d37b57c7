// Package sshconn reaches a server through the user's ssh program, with one login: a [Dialer] opens connections to the
// API, and a [Shell] runs commands as root. [Serve] is the server's side of a Dialer.
//
// Keys, host keys, prompts and ~/.ssh/config are left to ssh. Each Dialer and Shell owns its ssh processes.
package sshconn
