package machines

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// serverSetup configures the machine like a hosted server: MTU 1400, firewalld, and network managers that claim every
// link. The namespace "second" is another host on its LAN.
const serverSetup = `mkdir -p /mnt; mount -o ro /dev/vdb /mnt; install /mnt/docker /usr/bin/
cd /etc/systemd/network
printf '[Link]\nMTUBytes=1400\n' >>lan.network
printf '[Match]\nName=lan0\n[Network]\nAddress=10.0.0.1/24\n' >lan0.network
printf '[Match]\nName=!lo\n[Network]\nDHCP=ipv4\nLinkLocalAddressing=ipv4\n' >zz-all.network
printf '[keyfile]\nunmanaged-devices=interface-name:e*;interface-name:lan0\n' >/etc/NetworkManager/conf.d/server.conf
systemctl restart systemd-networkd; systemctl enable --now firewalld NetworkManager
ip netns add second; ip link add lan0 mtu 1400 type veth peer name eth0 mtu 1400 netns second
ip -n second -batch - <<END
link set lo up
link set eth0 up
addr add 10.0.0.2/24 dev eth0
route add default via 10.0.0.1
END`

// secondNode defines a wrapper that runs a command on the second host, which has no systemd.
const secondNode = `second() { nsenter --net=/run/netns/second env DOCKER_HOST=unix:///run/second/skep.sock "$@"; }
`

// TestFirstDay installs the package on a server and runs examples/shop on two nodes. Beyond the steps of the manual, it
// runs only the commands that Skep prints. Each step builds on the ones before it.
func TestFirstDay(t *testing.T) {
	harness.SkepBinary(t)
	m := newDebian(t, firstDayFiles)
	m.start(t)
	m.run(t, serverSetup)
	m.await(t, `ip addr show lan0 | grep -q 10.0.0.1/ && ip route | grep -q ^default && firewall-cmd --state`)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"Install", m.install},
		{"Join", m.join},
		{"Deploy", m.deployShop},
		{"Links", m.links},
		{"FirewallReload", m.reloadFirewall},
		{"Needrestart", m.needrestart},
	} {
		if !t.Run(step.name, step.run) {
			out, _ := m.try("skep status; skep ps -a; skep net check; networkctl; journalctl -n 20 -p warning; "+
				"tail -n 20 /var/lib/second/skep.log", 5*time.Minute)
			t.Log(out)
			return
		}
	}
}

func firstDayFiles(t *testing.T, dir string) {
	t.Helper()
	packageFiles(t, dir)
	built, err := harness.Try(t, 15*time.Minute, "../../tools/shop-images.sh")
	if err != nil {
		t.Fatalf("build the images: %v", err)
	}
	harness.Run(t, "cp", "-r", strings.TrimSpace(built), filepath.Join(dir, "images"))
	if err := os.CopyFS(filepath.Join(dir, "shop"), os.DirFS("../../examples/shop")); err != nil {
		t.Fatal(err)
	}
}

// printed returns the first group of a pattern in what Skep has printed.
func printed(t *testing.T, out, pattern string) string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if found == nil {
		t.Fatalf("nothing matches %s in\n%s", pattern, out)
	}
	return found[1]
}

func (m *debian) install(t *testing.T) {
	m.run(t, printed(t, m.run(t, `dpkg --install /mnt/skep.deb`), `run: (skep up)`)+` --advertise-addr 10.0.0.1 --timeout 10m`)
	check := m.run(t, `skep check || true`)
	t.Log(m.run(t, printed(t, check, "(?m)^warning +firewall-ports .*2377/tcp and 4789/udp.*run `(.*)`")))
	check = m.run(t, `skep check`)
	if strings.Contains(check, "drops 2377") {
		t.Errorf("after its advice was followed:\n%s", check)
	}
}

func (m *debian) join(t *testing.T) {
	join := printed(t, m.run(t, `skep token`), `(skep up --join .*)`)
	m.run(t, secondNode+`second unshare --uts --mount sh -ec 'hostname second; mount -t tmpfs none /run/systemd
		exec `+join+` --timeout 10m --data-root /var/lib/second --exec-root /run/second --host unix:///run/second/skep.sock `+
		`--cgroup-parent /second'`)
	m.await(t, `[ "$(docker node ls --format '{{.Status}}' | xargs)" = "Ready Ready" ]`)
}

// await repeats a script until it succeeds.
func (m *debian) await(t *testing.T, script string) {
	t.Helper()
	m.run(t, secondNode+`for i in $(seq 60); do { `+script+`; } >/run/awaited 2>&1 && exit; sleep 3; done; cat /run/awaited; false`)
}

func (m *debian) deployShop(t *testing.T) {
	m.run(t, `cp -r /mnt/shop /root; cd /root/shop; cp /mnt/images/images.env .env
		sed -i 's/^  web:$/&\n    ports: ["8080:8000"]/' compose.yaml
		skep https enable; skep https root >/root/root.pem
		head -c 24 /dev/urandom | base64 | docker secret create shop_admin_password -
		head -c 24 /dev/urandom | base64 | docker secret create shop_db_password -
		skep deploy --wait --timeout 24m --load /mnt/images/images.tar`)
	m.run(t, `skep net allow`) // now that the router has ports
	if got := m.run(t, `docker service ps shop_web --filter desired-state=running --format '{{.Node}}' `+
		`| sort | xargs`); got != "machine second" {
		t.Errorf("the application runs on %q", got)
	}
	m.wantShop(t)
}

// wantShop places orders from the LAN at both nodes, at a published port and through the router. They are larger than a
// packet, and pass between the nodes.
func (m *debian) wantShop(t *testing.T) {
	t.Helper()
	m.run(t,
		secondNode+
			`order() { "$@" --fail --silent --show-error --max-time 60 --data honey --header "Padding: $(printf %06000d 0)" | grep '"order"'; }
		for i in 1 2 3 4 5 6; do order second curl http://10.0.0.1:8080/orders; order curl http://10.0.0.2:8080/orders; done
		route() { order "${@:2}" --cacert /root/root.pem --connect-to "::$1:" https://shop.localhost/orders; }
		for i in 1 2 3 4 5 6; do route 10.0.0.1 second curl; route 10.0.0.2 curl; done`)
	m.await(t, `skep net check && skep status | tee /dev/stderr | grep 'Nothing is wrong'`)
}

// links checks that containers have the host's MTU and reach its LANs, and that no network manager has claimed one of
// Skep's links.
func (m *debian) links(t *testing.T) {
	got := m.run(t, `task=$(docker ps -q --filter name=shop_web); docker exec $task sh -c 'cat /sys/class/net/eth*/mtu' | sort -u | xargs
		docker network create -d overlay third >/dev/null
		docker network inspect ingress shop_default third --format '{{(index .IPAM.Config 0).Subnet}}' | xargs
		networkctl --no-legend | awk '$2 ~ /^(sk|ing)/ {print "networkd:", $5}' | sort -u
		nmcli --terse --fields DEVICE,STATE device | awk -F: '$1 ~ /^(sk|ing)/ {print "NetworkManager:", $2}' | sort -u`)
	if want := "1350 1400\n10.0.1.0/24 10.0.3.0/24 10.0.4.0/24\nnetworkd: unmanaged\nNetworkManager: unmanaged"; got != want {
		t.Errorf("MTUs, subnets and the states of Skep's links are\n%s\nnot\n%s", got, want)
	}
}

func (m *debian) reloadFirewall(t *testing.T) {
	m.run(t, `firewall-cmd --reload`)
	m.await(t, `nft list table inet firewalld | grep 'dport 4789'`)
	m.wantShop(t)
}

// needrestart checks that upgrading the C library or Skep restarts no container and leaves the second node in its
// namespace.
func (m *debian) needrestart(t *testing.T) {
	const processes = `docker ps -q | xargs docker inspect --format '{{.Name}} {{.State.Pid}}' | sort`
	before := m.run(t, processes)
	t.Log(m.run(t, `libc=/usr/lib/x86_64-linux-gnu/libc.so.6; cp -p $libc $libc.new; mv $libc.new $libc
		dpkg --install /mnt/skep.deb
		echo '$nrconf{override_rc}{qr(^commands)} = 0;' >/etc/needrestart/conf.d/test.conf
		needrestart -l -r a 2>&1 | tee /run/restarted; grep -q skep-containers /run/restarted`))
	if after := m.run(t, processes); after != before {
		t.Errorf("containers before the upgrades:\n%s\nand after:\n%s", before, after)
	}
	m.await(t, `nft list table inet firewalld | grep 'dport 4789'`)
	m.wantShop(t)
}
