package security

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestAddressesForUsers has an admin connect through SSH to a manager's public address, while the swarm uses another.
func TestAddressesForUsers(t *testing.T) {
	const public = "198.51.100.7"
	s := newSignInShell(t, 1)
	m1 := s.Node(t, "m1")
	onManager := func(script string) {
		harness.Run(t, "nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", m1.PID), "sh", "-ec", script)
	}
	// The manager does not have the address itself, so its certificate has it only because of the user.
	s.run(fmt.Sprintf("nft 'table ip nat { chain out { type nat hook output priority -100; ip daddr %s dnat to %s; }; }'; "+
		"ip route add %[1]s via %[2]s", public, m1.Addr))
	s.write("ssh", fmt.Sprintf(`#!/bin/sh
[ "$1" != -G ] || exec echo hostname %s
for command; do :; done
SKEP_HOST=unix://%s exec sh -c "$command"`, public, m1.Socket))

	both := fmt.Sprintf("The file connects to %s:2376, or else to %s:2376.", public, m1.Addr)
	s.run("skep -H ssh://root@server1 user add ann --role admin", both)
	s.run("docker context import ann ann.dockercontext; docker --context ann node ls; skep -H ann.dockercontext whoami", "You are user ann")
	s.run("skep -H ann.dockercontext user add bob", both)
	s.admin("skep user renew ann -o - >renewed", both)

	s.run("nft flush ruleset; ip route replace unreachable " + public)
	s.run("skep -H renewed whoami", "switched to the manager at tcp://"+m1.Addr, "You are user ann")

	onManager("nft 'table inet own { chain in { type filter hook input priority 0; tcp dport 2376 drop; }; }'")
	s.admin("skep user add carl", "blocks port 2376/tcp", "chain in of table inet own")
	s.admin("! skep ui link add dora", "skep ui serve NAME")

	s.admin("skep https enable; skep ui serve admin.test")
	if out := s.admin("skep ui link add dora", "https://admin.test/#dora."); strings.Contains(out, "WARNING") {
		t.Error("a link to the web UI's name has a warning")
	}
	s.admin("skep ui link add erik --role admin", "https://admin.test/#erik.", "only the rights of an operator")
	p := s.host.NewProvider(t, filepath.Join(s.dir, "cert.pem"))
	s.admin("skep sso add corp --client-id skep --ca-file cert.pem --issuer "+p.Issuer, "https://admin.test/callback/"+s.host.Addr.String())
}
