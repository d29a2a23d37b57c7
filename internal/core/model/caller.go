package model

import "strings"

// CallerName shortens a caller from the audit log: "uid=0 gid=0 pid=7 (docker)" becomes "root (docker)".
func CallerName(who string) string {
	if strings.HasPrefix(who, "task "+GitJobPrefix) {
		name, _, _ := strings.Cut(strings.TrimPrefix(who, "task "), ".")
		return name
	}
	uid, rest, local := strings.Cut(strings.TrimPrefix(who, "uid="), " gid=")
	if !local {
		return who
	}
	name := "uid " + uid
	if uid == "0" {
		name = "root"
	}
	if _, program, ok := strings.Cut(rest, " ("); ok {
		name += " (" + program
	}
	return name
}
