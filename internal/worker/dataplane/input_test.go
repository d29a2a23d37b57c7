package dataplane

import (
	"bufio"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// zoned is a rule set with the structure of firewalld's.
const zoned = `table inet firewalld { FLAGS
	chain filter_IN_internal_allow { tcp dport 22 accept; }
	chain filter_IN_internal { jump filter_IN_internal_allow; reject with icmpx admin-prohibited; }
	chain filter_INPUT {
		type filter hook input priority 10; ct state { established, related } accept; iifname "eth0" goto filter_IN_internal;
	}
}`

// checkBefore returns what `skep check` reports about the swarm's ports on a node.
func checkBefore(t *testing.T, n *labNode) (others *firewall.Others) {
	t.Helper()
	if err := kernel.WithinPath(n.path, func(netns.NsHandle) (err error) {
		others, err = evaluateFirewalls(n.cfg.Dir)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return others
}

// TestSwarmPortsInOtherFirewalls: closed ports of the swarm are reported, and opened for exactly the nodes that it has.
func TestSwarmPortsInOtherFirewalls(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	needs(t, "iptables", "ufw", "nft")
	for name, script := range map[string]string{"ufw": asUFW, "zones": "nft -f - <<E\n" + strings.Replace(zoned, "FLAGS", "", 1) + "\nE"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, 3)
			n, far := l.nodes[0], l.host("far", l.at(9))
			shell(t, n.path, script)
			if said := checkBefore(t, n).Closed(); !strings.Contains(said, "drops 2377/tcp and 4789/udp from other nodes") {
				t.Errorf("before the node runs, the check says %q", said)
			}
			n.SetManagerPort(2400)
			echo(t, n.path, 2400, "manager")
			tasks := []*skepv1.OverlayEndpoint{
				endpointOf(n, "n1", "a", "", "10.0.1.3", true), endpointOf(l.nodes[1], "n1", "b", "", "10.0.1.4", true),
			}
			l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: tasks})
			echo(t, l.attach(n, "a", "n1=10.0.1.3").NetNS, 80, "a")
			b := l.attach(l.nodes[1], "b", "n1=10.0.1.4").NetNS
			n.state.Through = true // as an older version saved it
			n.check(t.Context())
			wantNoReply(t, b, "10.0.1.3:80", "although VXLAN is dropped")
			if said := n.Blocked(); !strings.Contains(said, "drops 2400/tcp and 4789/udp from other nodes") {
				t.Errorf("the node says %q", said)
			}

			if _, err := n.Allow(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			wantWho(t, b, "tcp4", "10.0.1.3:80", "a", "10.0.1.4")
			wantWho(t, far, "tcp4", n.addr.String()+":2400", "manager", l.at(9).String())
			if said := checkBefore(t, n).Closed(); said != "" {
				t.Errorf("after the command, the check says %q", said)
			}
			late := endpointOf(l.nodes[2], "n1", "c", "", "10.0.1.5", true)
			c := l.attach(l.nodes[2], "c", "n1=10.0.1.5").NetNS
			wantNoReply(t, c, "10.0.1.3:80", "from an address that is no node's")
			l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{late}})
			wantWho(t, c, "tcp4", "10.0.1.3:80", "a", "10.0.1.5")
			l.wantClean()

			if name == "ufw" { // as netfilter-persistent does, which stores the comments of rules in another form
				shell(t, n.path, "iptables-save | iptables-restore")
			}
			l.applyAll(&skepv1.NetworkUpdate{RemovedEndpoints: []*skepv1.EndpointKey{late.GetKey()}})
			n.check(t.Context())
			list := "nft list table inet firewalld"
			if name == "ufw" {
				list = "iptables -S INPUT" // it refuses rules that it does not understand
			}
			if rules := shell(t, n.path, list); strings.Contains(rules, "192.0.2.3") || !strings.Contains(rules, "192.0.2.2") {
				t.Errorf("after the third node has gone:\n%s", rules)
			}
			if _, err := n.Allow(t.Context(), false); err != nil {
				t.Fatal(err)
			}
			wantNoReply(t, far, n.addr.String()+":2400", "after the rules were removed")
		})
	}
}

// TestRouterPortsInOtherFirewalls: closed ports of the router are reported, and are open only while it runs.
func TestRouterPortsInOtherFirewalls(t *testing.T) {
	t.Parallel()
	needs(t, "iptables", "ip6tables")
	l := newLab(t, 1)
	n, far := l.nodes[0], l.host("far", l.at(9))
	shell(t, n.path, "ip addr add 2001:db8:1::1/64 dev eth0 nodad; ip6tables -P INPUT DROP; iptables -P INPUT DROP; "+
		"iptables -A INPUT -p udp -j ACCEPT; iptables -A INPUT -s 198.51.100.0/24 -j ACCEPT")
	echo(t, n.path, 443, "router")
	n.SetRouterPorts(&skepv1.RouterSettings{HttpPort: 80, HttpsPort: 443, TrustedProxies: []string{"198.51.100.0/24"}})
	if said := n.Blocked(); said != "" {
		t.Errorf("although the trusted proxies are admitted, the node says %q", said)
	}
	n.SetRouterPorts(&skepv1.RouterSettings{HttpPort: 80, HttpsPort: 443})
	for _, family := range []string{"ip", "ip6"} {
		if said := n.Blocked(); !strings.Contains(said, family+" filter drops 443/tcp and 80/tcp to the HTTPS router") {
			t.Errorf("the node says %q", said)
		}
	}
	if _, err := n.Allow(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	wantWho(t, far, "tcp4", n.addr.String()+":443", "router", l.at(9).String())
	if rules := shell(t, n.path, "ip6tables -S INPUT"); !strings.Contains(rules, "--dport 443") {
		t.Errorf("the rules for IPv6:\n%s", rules)
	}
	n.SetRouterPorts(nil)
	wantNoReply(t, far, n.addr.String()+":443", "after the router has stopped")
}

// TestInputRulesOfOthers: the ways in which administrators open the swarm's ports are recognized.
func TestInputRulesOfOthers(t *testing.T) {
	needs(t, "iptables", "nft")
	l := newLab(t, 2)
	n := l.nodes[0]
	n.SetManagerPort(2377)
	networks := nets()
	networks[3].EncryptionPort = 21819
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: networks, Endpoints: l.ingressEndpoints()})
	const all = "21819/udp and 2377/tcp and 4789/udp and esp"
	for rule, want := range map[string]string{
		"tcp dport 22 accept":                             all,
		"iif eth0 accept":                                 "",
		"ip saddr { 10.0.0.0/8, 192.0.2.0/30 } accept":    "",
		"ip saddr { 10.0.0.0/8, 192.0.2.4/30 } accept":    all,
		"udp dport { 53, 4000-5000 } accept":              "21819/udp and 2377/tcp and esp",
		"th dport 2000-5000 accept":                       "21819/udp and esp",
		"fib daddr type local meta l4proto esp accept":    "21819/udp and 2377/tcp and 4789/udp",
		"-s 192.0.2.2 -p tcp --syn --dport 2377":          "21819/udp and 4789/udp and esp",
		"-p udp -m multiport --dports 4789,21819:21830":   "2377/tcp and esp",
		"-p udp -m multiport --dports 4788,21820:21830,9": all,
	} {
		add := "nft 'add rule ip filter INPUT " + rule + "'"
		if rule[0] == '-' {
			add = "iptables -A INPUT " + rule + " -j ACCEPT"
		}
		shell(t, n.path, "nft 'add table ip filter; delete table ip filter'; iptables -P INPUT DROP; "+add)
		n.check(t.Context())
		if want != "" {
			want = "chain INPUT of table ip filter drops " + want + " from other nodes"
		}
		if said := n.Blocked(); said != want {
			t.Errorf("with %q the node says %q, want %q", rule, said, want)
		}
	}
}

// TestTableOwnedByFirewalld: where Skep cannot add rules, it names the command with every port and the right zone.
func TestTableOwnedByFirewalld(t *testing.T) {
	needs(t, "nft")
	l := newLab(t, 2)
	n := l.nodes[0]
	n.SetManagerPort(2377)
	networks := nets()
	networks[3].EncryptionPort = 21819
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: networks, Endpoints: l.ingressEndpoints()})
	owner := exec.CommandContext(t.Context(), "nft", "-i") // the table lasts as long as its process
	in, _ := owner.StdinPipe()
	out, _ := owner.StdoutPipe()
	if err := kernel.WithinPath(n.path, func(netns.NsHandle) error { return owner.Start() }); err != nil {
		t.Fatal(err)
	}
	defer owner.Wait()
	defer in.Close()
	_, _ = io.WriteString(in, strings.NewReplacer("FLAGS\n", "flags owner;", "\n", ";").Replace(zoned)+"\nlist tables\n")
	for lines := bufio.NewScanner(out); lines.Scan() && lines.Text() != "table inet firewalld"; {
	}
	const want = "firewall-cmd --permanent --zone=internal --add-port=2377/tcp --add-port=4789/udp"
	if _, err := n.Allow(t.Context(), true); err == nil ||
		!strings.Contains(err.Error(), want+" --add-port=21819/udp --add-protocol=esp && firewall-cmd --reload") {
		t.Errorf("the command answers %v", err)
	}
	if said := n.Blocked(); !strings.Contains(said, "4789/udp") {
		t.Errorf("after the command has failed, the node says %q", said)
	}
	if others := checkBefore(t, n); others.Closed() == "" || !strings.Contains(others.Command(), want) {
		t.Errorf("the check says %q and advises %q", others.Closed(), others.Command())
	}
}
