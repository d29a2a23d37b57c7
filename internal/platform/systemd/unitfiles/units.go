// Package unitfiles holds the systemd units of a node: one for its daemon, and one for what the daemon runs
// and leaves running when it restarts. Packages install the two files as they are; `skep up` installs them
// with its own command line. It keeps no state, and who writes, starts and stops units is others' business.
package unitfiles

import (
	_ "embed"
	"regexp"
	"strings"
)

//go:embed skep.service
var daemon string

//go:embed skep-containers.service
var containers string

//go:embed needrestart.conf
var needrestart string

// NetworkManager is the configuration that keeps NetworkManager from configuring Skep's links.
//
//go:embed networkmanager.conf
var NetworkManager string

// Networkd does the same for systemd-networkd, which uses the first matching file in the order of their names.
//
//go:embed skep.network
var Networkd string

// Containers returns the name of the unit that holds the containers of a daemon's unit. Both names
// are without ".service".
func Containers(unit string) string { return unit + "-containers" }

// Command is how a unit starts its daemon.
type Command struct {
	Executable string
	Args       []string
	// DataRoot is the directory whose mount the daemon waits for.
	DataRoot string
}

// Daemon returns the text of a daemon's unit with the name.
func Daemon(unit string, c Command) string {
	text := setting(rename(daemon, unit), "RequiresMountsFor", quote(c.DataRoot))
	return setting(text, "ExecStart", c.line())
}

// ContainersOf returns the text of the unit that holds the containers of a daemon's unit.
func ContainersOf(unit string, c Command) string {
	return setting(rename(containers, unit), "RequiresMountsFor", quote(c.DataRoot))
}

// Needrestart returns the configuration that stops needrestart from restarting the unit that holds the containers of
// a daemon's unit. Ubuntu runs needrestart unattended after every upgrade of a package.
func Needrestart(unit string) string {
	name := Containers(unit)
	return strings.NewReplacer("^skep-containers", "^"+regexp.QuoteMeta(name), "skep-containers", name).Replace(needrestart)
}

// DropIn returns what changes the command of a daemon's unit that is installed already.
func DropIn(c Command) string {
	// The empty command clears the one of the unit.
	return "[Unit]\nRequiresMountsFor=" + quote(c.DataRoot) + "\n\n[Service]\nExecStart=\n" + "ExecStart=" + c.line() + "\n"
}

// rename makes a text name other units than those of package users.
func rename(text, unit string) string {
	return strings.NewReplacer("skep-containers.service", Containers(unit)+".service", "skep.service", unit+".service").Replace(text)
}

// setting gives a key of a unit another value.
func setting(text, key, value string) string {
	return regexp.MustCompile(`(?m)^`+key+`=.*$`).ReplaceAllLiteralString(text, key+"="+value)
}

func (c Command) line() string {
	words := []string{quote(c.Executable)}
	for _, arg := range c.Args {
		words = append(words, quote(arg))
	}
	return strings.Join(words, " ")
}

// quote writes one word as systemd reads it.
func quote(s string) string {
	s = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "%", "%%", "$", "$$").Replace(s)
	if strings.ContainsAny(s, " \t'\"\\;") || s == "" {
		return `"` + s + `"`
	}
	return s
}
