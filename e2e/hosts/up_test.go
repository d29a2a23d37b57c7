package hosts

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	cleanStatus = `s=$(skep status); echo "$s"; [[ $s == *"Nothing is wrong."* ]]`
	oneNode     = `docker node ls; [ "$(docker node ls -q | wc -l)" = 1 ]`
)

func managerToken(t *testing.T, manager shell) string {
	t.Helper()
	return regexp.MustCompile(`SWMTKN-\S+`).FindString(manager.run(t, "skep token manager"))
}

func TestManagerJoinsBehindFirewall(t *testing.T) {
	t.Parallel()
	s := newSite(t, publicNetwork)
	first, second := s.server(t, 1, droplet+rejectRules+linkSkep), s.server(t, 2, droplet+rejectRules+linkSkep)
	t.Log(first.run(t, "skep up", "advertising 10.114.0.11 on eth1", "run `skep net allow`"))
	first.run(t, "skep net allow")

	token, rules := managerToken(t, first), second.run(t, "iptables -S")
	out := second.run(t, "! echo "+token+" | skep up --open-firewall=false --join - 10.114.0.11", "this host's firewall blocks")
	t.Log(out)
	if strings.Contains(out, token) || strings.Contains(out, "may still list") {
		t.Error("the error shows the token, or a remaining node")
	}
	if now := second.run(t, "iptables -S"); now != rules {
		t.Errorf("the firewall was changed:\n%s", now)
	}
	first.run(t, oneNode)
	second.run(t, "echo "+token+" |"+advised(t, out), "advertising 10.114.0.12", "manager server2 is up")
	if harness.Full() { // a node repeats a failed check only every 30 s
		first.await(t, `s=$(skep status); echo "$s"; [[ $s == *"2 of 2 reachable"* && $s != *"skep net allow"* ]]`)
	}
}

// A manager behind its own firewall works as a worker until the command that it prints has opened that.
func TestManagerJoinsBeforeFirewallOpens(t *testing.T) {
	t.Parallel()
	s := newSite(t, publicNetwork)
	first, second := s.server(t, 1, droplet+linkSkep), s.server(t, 2, droplet+rejectRules+linkSkep)
	first.run(t, "skep up")

	rules := second.run(t, "iptables -S")
	join := "skep up --join " + managerToken(t, first) + " 10.114.0.11"
	t.Log(second.run(t, join, "worker for now", "run `skep net allow`", "worker server2 is up"))
	if now := second.run(t, "iptables -S"); now != rules {
		t.Errorf("the firewall was changed:\n%s", now)
	}
	second.run(t, "skep net allow")
	first.await(t, `s=$(skep status || true); echo "$s"; [[ $s == *"2 of 2 reachable"* ]]`)
	first.run(t, `[ "$(docker node ls -q | wc -l)" = 2 ]`)
}

func TestClosedSecurityGroup(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newSite(t, hetznerNetwork)
	first, second := s.server(t, 1, hetznerServer+linkSkep), s.server(t, 2, hetznerServer+linkSkep)
	first.run(t, "skep up")
	join := "skep up --join " + managerToken(t, first) + " 10.0.0.11"
	for _, closed := range []string{"10.0.0.11", "10.0.0.12"} {
		s.router.run(t, "iptables -A FORWARD -d "+closed+" -p tcp --dport 2377 -j DROP")
		t.Log(second.run(t, "! "+join, "TCP port 2377", "security group"))
		first.run(t, oneNode)
		s.router.run(t, "iptables -F FORWARD")
	}
	second.run(t, join, "manager server2 is up")
	wantOverlay(t, first, second)
}

func TestSeveralPrivateNetworks(t *testing.T) {
	t.Parallel()
	server := newSite(t, publicNetwork).server(t, 1, droplet+linkSkep+`
		ip link add eth2 up type veth peer name eth3; ip link set eth3 up; ip addr add 10.115.0.$N/20 dev eth2`)
	out := server.run(t, "! skep up", "nothing was changed", "--advertise-addr=10.115.0.11")
	server.run(t, `[ -z "$(ls -A /var/lib/skep)" ]`)
	server.run(t, "skep up --no-swarm; ! docker swarm init", "could not choose an IP address")
	server.run(t, advised(t, out)+"; skep token", "10.114.0.11:2377")
}

func TestPublicAddress(t *testing.T) {
	t.Parallel()
	server := newSite(t, publicNetwork).server(t, 1, droplet+linkSkep+"\nip link set eth1 down")
	server.run(t, "skep up", "203.0.113.11 is a public address", "also has 10.19.0.11 on eth0; to switch")
	server.run(t, "skep down; skep up --advertise-addr 10.19.0.11")
	server.await(t, "skep token | grep 10.19.0.11:2377")
}

func TestOnlyIPv6(t *testing.T) {
	t.Parallel()
	server := newSite(t, "").server(t, 1, "ip addr add 100.64.3.$N/32 dev eth0; ip addr add 2001:db8::$N/64 dev eth0 nodad"+linkSkep)
	server.run(t, "skep check || true", "the host has no default route")
	server.run(t, "ip route add default via 2001:db8::1; ! skep check", "a default route only for IPv6")
	server.run(t, "skep up", "advertising 2001:db8::11 on eth0")
	server.await(t, "skep status | grep 'containers do not reach the Internet'")
}

// An old restic is a problem only in a swarm that has a backup target.
func TestOldRestic(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newSite(t, publicNetwork)
	first := s.server(t, 1, droplet+linkSkep)
	second := s.server(t, 2, droplet+linkSkep+`
		mkdir /old; printf '#!/bin/sh\necho restic 0.12.1' >/old/restic; chmod +x /old/restic`)
	first.run(t, "skep up; mkdir /backups; skep volume target add nas /backups -o /root/key")
	second.run(t, "PATH=/old:$PATH;"+advised(t, first.run(t, "skep token")))
	first.await(t, "skep status | grep 'server2: .*restic 0.12 is too old'")
	first.run(t, "skep volume target rm nas")
	first.await(t, cleanStatus)
}

// The hints of a dev swarm work on its host, which has no route to the nodes.
func TestDevSwarmHints(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	host, name := s.server(t, 1, linkSkep), strings.ToLower(s.name)
	defer host.run(t, "skep dev down --name "+name)
	host.run(t, "skep dev up --workers 0 --daemon-arg=--ui-addr=0.0.0.0:8443 --name "+name, "This host has no route to these addresses")
	skep := "skep -H unix:///var/lib/skep-dev/" + name + "/m1/skep.sock "
	if out := host.run(t, skep+"token;"+skep+"token create", "SWMTKN-"); strings.Contains(out, ":2377") {
		t.Errorf("a hint has the manager's address:\n%s", out)
	}
	out := host.run(t, skep+"user add alice --role admin", "skep dev exec")
	for _, command := range regexp.MustCompile(`(?m)^ {4}.*$`).FindAllString(out, -1) {
		host.await(t, command)
	}
	host.run(t, strings.TrimSuffix(advised(t, out), "ls")+"user renew")

	inNode := "skep dev exec --name " + name + " m1 -- "
	for user, flag := range map[string]string{"bob": "", "carol": "--json "} {
		out := host.run(t, skep+flag+"ui link add "+user, "https://localhost:8443/#")
		code := regexp.MustCompile(`#([^\s"]+)`).FindStringSubmatch(out)[1]
		host.await(t, inNode+"curl -fsSk --noproxy '*' --data-urlencode code="+code+" https://localhost:8443/")
	}
}
