package dataplane

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// asDocker adds the iptables rules of Docker's daemon that affect other programs.
const asDocker = `
iptables -N DOCKER-USER; iptables -N DOCKER-FORWARD
iptables -A FORWARD -j DOCKER-USER; iptables -A FORWARD -j DOCKER-FORWARD
iptables -A DOCKER-FORWARD -i docker0 -j ACCEPT
iptables -P FORWARD DROP
`

// asUFW turns ufw on as Debian and Ubuntu install it, with a copy of its configuration.
const asUFW = `
mount -t tmpfs none /mnt
cp -a /etc/ufw /mnt/ufw; cp -a /etc/default/ufw /mnt/default
mount --bind /mnt/ufw /etc/ufw; mount --bind /mnt/default /etc/default/ufw
ufw --force enable
`

// shell runs a script in a network namespace, with mounts of its own.
func shell(t *testing.T, path, script string) string {
	t.Helper()
	var out []byte
	err := kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		c := exec.CommandContext(t.Context(), "bash", "-ec", "mount --make-rprivate /\n"+script)
		c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		out, err = c.CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// Traffic that another firewall drops is reported, and passes after one command.
func TestBesideOtherFirewalls(t *testing.T) {
	slow.Skip(t)
	for _, command := range []string{"iptables", "ufw"} {
		if _, err := exec.LookPath(command); err != nil {
			t.Skip("needs iptables and ufw: make deps-unit")
		}
	}
	for name, script := range map[string]string{
		"docker and ufw": asDocker + asUFW, "a last rule that rejects": "iptables -A FORWARD -j REJECT",
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, 1)
			n := l.nodes[0]
			far := l.host("far", l.at(9))
			echo(t, far, 80, "far")
			s, err := n.Attach(t.Context(), runtime.SandboxRequest{
				ContainerID: "plain", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8081}},
			})
			if err != nil {
				t.Fatal(err)
			}
			echo(t, s.NetNS, 80, "plain")
			l.applyAll(&skepv1.NetworkUpdate{
				Complete: true, Networks: nets(), Services: []*skepv1.BalancedService{web(8080)},
				Endpoints: append(l.ingressEndpoints(), kept(n, "web.1", "10.0.0.3")),
			})
			echo(t, l.attach(n, "web.1", "ingress=10.0.0.3").NetNS, 80, "web.1")
			works := func() {
				t.Helper()
				wantWho(t, s.NetNS, "tcp4", l.at(9).String()+":80", "far", n.addr.String())
				wantWho(t, far, "tcp4", n.addr.String()+":8081", "plain", l.at(9).String())
				wantWho(t, far, "tcp4", n.addr.String()+":8080", "web.1", l.at(9).String())
			}
			works()
			l.wantClean()

			shell(t, n.path, script)
			dropped := func() {
				t.Helper()
				wantNoReply(t, s.NetNS, l.at(9).String()+":80", "although it is dropped")
				wantNoReply(t, far, n.addr.String()+":8081", "although it is dropped")
				n.check(t.Context())
				if said := n.Blocked(); !strings.Contains(said,
					"table ip filter drops connections of containers to other machines and connections to published ports") {
					t.Errorf("of what is dropped it says %q", said)
				}
			}
			dropped()
			found, err := n.Examine(t.Context())
			if err != nil || len(found) != 1 || found[0].GetMended() || !strings.Contains(found[0].GetText(), firewall.AllowCommand) {
				t.Errorf("a check finds %v, %v", found, err)
			}

			chains, err := n.Allow(t.Context(), true)
			if err != nil || len(chains) == 0 {
				t.Errorf("let through by %q, %v", chains, err)
			}
			works()
			l.wantClean()
			// it refuses tables that it does not understand
			if rules := shell(t, n.path, "iptables-save"); !strings.Contains(rules, "-i "+n.bridge) {
				t.Errorf("iptables does not list our rules:\n%s", rules)
			}
			if strings.Contains(script, "ufw") {
				shell(t, n.path, strings.Replace(asUFW, "--force enable", "--force enable; ufw reload", 1))
			} else {
				shell(t, n.path, "iptables -F FORWARD\n"+strings.ReplaceAll(script, "iptables -N", "iptables -F"))
			}
			if err := n.Close(); err != nil { // the choice persists, also for the next daemon
				t.Fatal(err)
			}
			l.start(n)
			works()

			if _, err := n.Allow(t.Context(), false); err != nil {
				t.Fatal(err)
			}
			if rules := shell(t, n.path, "iptables-save"); strings.Contains(rules, n.bridge) {
				t.Errorf("left behind:\n%s", rules)
			}
			dropped()
		})
	}
}

// The same as TestBesideOtherFirewalls for the policy of iptables-legacy, which nftables does not show.
func TestBesideLegacyIptables(t *testing.T) {
	if _, err := exec.LookPath(firewall.LegacyProgram); err != nil {
		t.Skip("needs iptables-legacy: make deps-unit")
	}
	l := newLab(t, 1)
	n := l.nodes[0]
	far := l.host("far", l.at(9))
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "plain", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8081}},
	})
	if err != nil {
		t.Fatal(err)
	}
	echo(t, s.NetNS, 80, "plain")
	shell(t, n.path, "iptables-legacy -P FORWARD DROP")
	wantNoReply(t, far, n.addr.String()+":8081", "although it is dropped")
	n.check(t.Context())
	if said := n.Blocked(); !strings.Contains(said, firewall.LegacyProgram) {
		t.Errorf("of what is dropped it says %q", said)
	}
	if _, err := n.Allow(t.Context(), true); err != nil {
		t.Error(err)
	}
	wantWho(t, far, "tcp4", n.addr.String()+":8081", "plain", l.at(9).String())
	l.wantClean()
	if _, err := n.Allow(t.Context(), false); err != nil {
		t.Error(err)
	}
	if rules := shell(t, n.path, "iptables-legacy -S"); strings.Contains(rules, n.bridge) {
		t.Errorf("left behind:\n%s", rules)
	}
}

// TestForeignRules checks how other programs' tables treat containers' packets.
func TestForeignRules(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	if _, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "plain", Mode: "bridge"}); err != nil {
		t.Fatal(err)
	}
	table := &nftables.Table{Family: nftables.TableFamilyINet, Name: "filter"}
	verdict := func(kind expr.VerdictKind) []expr.Any { return []expr.Any{&expr.Verdict{Kind: kind}} }
	answers := append(nft.InState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), verdict(expr.VerdictAccept)...)
	ours := func(side expr.MetaKey, link string) []expr.Any {
		return append(nft.LinkNamed(side, expr.CmpOpEq, link), verdict(expr.VerdictAccept)...)
	}
	for name, c := range map[string]struct {
		policy  nftables.ChainPolicy
		rules   [][]expr.Any
		blocked []string
	}{
		"policy accept": {policy: nftables.ChainPolicyAccept},
		"policy drop":   {policy: nftables.ChainPolicyDrop, blocked: []string{"connections of containers", "connections to published"}},
		"answers only":  {nftables.ChainPolicyDrop, [][]expr.Any{answers}, []string{"connections of containers", "connections to published"}},
		"published ports only": {
			nftables.ChainPolicyDrop,
			[][]expr.Any{answers, append(nft.Translated(), verdict(expr.VerdictAccept)...)},
			[]string{"connections of containers"},
		},
		"let through by hand": {nftables.ChainPolicyDrop, [][]expr.Any{
			ours(expr.MetaKeyIIFNAME, n.bridge), ours(expr.MetaKeyOIFNAME, n.bridge),
		}, nil},
		"connections only": {
			nftables.ChainPolicyDrop, [][]expr.Any{append(nft.NewFlow(), verdict(expr.VerdictAccept)...)}, []string{"replies to"},
		},
		"other links only": {
			nftables.ChainPolicyAccept,
			[][]expr.Any{append(nft.LinkNamed(expr.MetaKeyIIFNAME, expr.CmpOpEq, "eth7"), verdict(expr.VerdictDrop)...)},
			nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := nft.Open(n.hostNS)
			if err != nil {
				t.Fatal(err)
			}
			conn.AddTable(table)
			conn.DelTable(table)
			conn.AddTable(table)
			chain := nft.BaseChain(table, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
			chain.Policy = &c.policy
			conn.AddChain(chain)
			for _, r := range c.rules {
				conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: r})
			}
			if err := conn.Flush(); err != nil {
				t.Fatal(err)
			}
			n.check(t.Context())
			said := n.Blocked()
			if len(c.blocked) == 0 && said != "" {
				t.Errorf("says %q", said)
			}
			for _, part := range []string{"replies to", "connections of containers", "connections to published"} {
				want := false
				for _, b := range c.blocked {
					want = want || b == part
				}
				if got := strings.Contains(said, part); got != want {
					t.Errorf("says %q of %s, want it said: %v", said, part, want)
				}
			}
		})
	}
}
