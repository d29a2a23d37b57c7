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

// advised returns the first indented skep command in a message.
func advised(t *testing.T, message string) string {
	t.Helper()
	command := regexp.MustCompile(`(?m)^ +skep .*$`).FindString(message)
	if command == "" {
		t.Fatalf("no command in:\n%s", message)
	}
	return command
}

func managerToken(t *testing.T, manager harness.Shell) string {
	t.Helper()
	return regexp.MustCompile(`SWMTKN-\S+`).FindString(manager.Run(t, "skep token manager"))
}

func TestManagerJoinsBehindFirewall(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t, harness.PublicNetwork)
	first := s.Server(t, 1, harness.Droplet+rejectRules+harness.LinkSkep)
	second := s.Server(t, 2, harness.Droplet+rejectRules+harness.LinkSkep)
	t.Log(first.Run(t, "skep up", "advertising 10.114.0.11 on eth1", "run `skep net allow`"))
	first.Run(t, "skep net allow")

	token, rules := managerToken(t, first), second.Run(t, "iptables -S")
	out := second.Run(t, "! echo "+token+" | skep up --open-firewall=false --join - 10.114.0.11", "this host's firewall blocks")
	t.Log(out)
	if strings.Contains(out, token) || strings.Contains(out, "may still list") {
		t.Error("the error shows the token, or a remaining node")
	}
	if now := second.Run(t, "iptables -S"); now != rules {
		t.Errorf("the firewall was changed:\n%s", now)
	}
	first.Run(t, oneNode)
	second.Run(t, "echo "+token+" |"+advised(t, out), "advertising 10.114.0.12", "manager server2 is up")
	if harness.Full() { // a node repeats a failed check only every 30 s
		first.Await(t, `s=$(skep status); echo "$s"; [[ $s == *"2 of 2 reachable"* && $s != *"skep net allow"* ]]`)
	}
}

// A manager behind its own firewall works as a worker until the command that it prints has opened that.
func TestManagerJoinsBeforeFirewallOpens(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t, harness.PublicNetwork)
	first, second := s.Server(t, 1, harness.Droplet+harness.LinkSkep), s.Server(t, 2, harness.Droplet+rejectRules+harness.LinkSkep)
	first.Run(t, "skep up")

	rules := second.Run(t, "iptables -S")
	join := "skep up --join " + managerToken(t, first) + " 10.114.0.11"
	t.Log(second.Run(t, join, "worker for now", "run `skep net allow`", "worker server2 is up"))
	if now := second.Run(t, "iptables -S"); now != rules {
		t.Errorf("the firewall was changed:\n%s", now)
	}
	second.Run(t, "skep net allow")
	first.Await(t, `s=$(skep status || true); echo "$s"; [[ $s == *"2 of 2 reachable"* ]]`)
	first.Run(t, `[ "$(docker node ls -q | wc -l)" = 2 ]`)
}

func TestClosedSecurityGroup(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := harness.NewSite(t, hetznerNetwork)
	first, second := s.Server(t, 1, hetznerServer+harness.LinkSkep), s.Server(t, 2, hetznerServer+harness.LinkSkep)
	first.Run(t, "skep up")
	join := "skep up --join " + managerToken(t, first) + " 10.0.0.11"
	for _, closed := range []string{"10.0.0.11", "10.0.0.12"} {
		s.Router.Run(t, "iptables -A FORWARD -d "+closed+" -p tcp --dport 2377 -j DROP")
		t.Log(second.Run(t, "! "+join, "TCP port 2377", "security group"))
		first.Run(t, oneNode)
		s.Router.Run(t, "iptables -F FORWARD")
	}
	second.Run(t, join, "manager server2 is up")
	wantOverlay(t, first, second)
}

func TestSeveralPrivateNetworks(t *testing.T) {
	t.Parallel()
	server := harness.NewSite(t, harness.PublicNetwork).Server(t, 1, harness.Droplet+harness.LinkSkep+`
		ip link add eth2 up type veth peer name eth3; ip link set eth3 up; ip addr add 10.115.0.$N/20 dev eth2`)
	out := server.Run(t, "! skep up", "nothing was changed", "--advertise-addr=10.115.0.11")
	server.Run(t, `[ -z "$(ls -A /var/lib/skep)" ]`)
	server.Run(t, "skep up --no-swarm; ! docker swarm init", "could not choose an IP address")
	server.Run(t, advised(t, out)+"; skep token", "10.114.0.11:2377")
}

func TestPublicAddress(t *testing.T) {
	t.Parallel()
	server := harness.NewSite(t, harness.PublicNetwork).Server(t, 1, harness.Droplet+harness.LinkSkep+"\nip link set eth1 down")
	server.Run(t, "skep up", "203.0.113.11 is a public address", "also has 10.19.0.11 on eth0; to switch")
	server.Run(t, "skep down; skep up --advertise-addr 10.19.0.11")
	server.Await(t, "skep token | grep 10.19.0.11:2377")
}

func TestOnlyIPv6(t *testing.T) {
	t.Parallel()
	const addresses = "ip addr add 100.64.3.$N/32 dev eth0; ip addr add 2001:db8::$N/64 dev eth0 nodad"
	server := harness.NewSite(t, "").Server(t, 1, addresses+harness.LinkSkep)
	server.Run(t, "skep check || true", "the host has no default route")
	server.Run(t, "ip route add default via 2001:db8::1; ! skep check", "a default route only for IPv6")
	server.Run(t, "skep up", "advertising 2001:db8::11 on eth0")
	server.Await(t, "skep status | grep 'containers do not reach the Internet'")
}

// An old restic is a problem only in a swarm that has a backup target.
func TestOldRestic(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := harness.NewSite(t, harness.PublicNetwork)
	first := s.Server(t, 1, harness.Droplet+harness.LinkSkep)
	second := s.Server(t, 2, harness.Droplet+harness.LinkSkep+`
		mkdir /old; printf '#!/bin/sh\necho restic 0.12.1' >/old/restic; chmod +x /old/restic`)
	first.Run(t, "skep up; mkdir /backups; skep volume target add nas /backups -o /root/key")
	second.Run(t, "PATH=/old:$PATH;"+advised(t, first.Run(t, "skep token")))
	first.Await(t, "skep status | grep 'server2: .*restic 0.12 is too old'")
	first.Run(t, "skep volume target rm nas")
	first.Await(t, cleanStatus)
}

// The hints of a dev swarm work on its host, which has no route to the nodes.
func TestDevSwarmHints(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t, "")
	host, name := s.Server(t, 1, harness.LinkSkep), strings.ToLower(s.Name)
	defer host.Run(t, "skep dev down --name "+name)
	host.Run(t, "skep dev up --workers 0 --daemon-arg=--ui-addr=0.0.0.0:8443 --name "+name, "This host has no route to these addresses")
	skep := "skep -H unix:///var/lib/skep-dev/" + name + "/m1/skep.sock "
	if out := host.Run(t, skep+"token;"+skep+"token create", "SWMTKN-"); strings.Contains(out, ":2377") {
		t.Errorf("a hint has the manager's address:\n%s", out)
	}
	out := host.Run(t, skep+"user add alice --role admin", "skep dev exec")
	for _, command := range regexp.MustCompile(`(?m)^ {4}.*$`).FindAllString(out, -1) {
		host.Await(t, command)
	}
	host.Run(t, strings.TrimSuffix(advised(t, out), "ls")+"user renew")

	inNode := "skep dev exec --name " + name + " m1 -- "
	for user, flag := range map[string]string{"bob": "", "carol": "--json "} {
		out := host.Run(t, skep+flag+"ui link add "+user, "https://localhost:8443/#")
		code := regexp.MustCompile(`#([^\s"]+)`).FindStringSubmatch(out)[1]
		host.Await(t, inNode+"curl -fsSk --noproxy '*' --data-urlencode code="+code+" https://localhost:8443/")
	}
}
