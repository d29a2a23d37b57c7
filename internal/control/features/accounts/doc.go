// Package accounts implements skepv1.PeopleServer: the users of the swarm, their certificates, their web UI links and
// single sign-on.
package accounts
