package network

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestEncryption tests an encrypted network on three nodes. DNS and load balancing work as on any other network, and
// no unencrypted packet leaves or enters, whatever process is killed.
func TestEncryption(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	m := s.ByRole("manager")[0]
	s.LoadImages(t)
	s.Docker(t, m, "network", "create", "-d", "overlay", "--attachable", "--opt", "encrypted", "sealed")
	s.Docker(t, m, "service", "create", "-d", "--name", "api", "--mode", "global", "--network", "sealed", testimage.V1, "serve", ":80")
	s.Docker(t, m, "service", "create", "-d", "--name", "probe", "--mode", "global", "--network", "sealed", testimage.V1)
	s.WantRunning(t, m, "api", 3, 60*time.Second)
	s.WantRunning(t, m, "probe", 3, 60*time.Second)
	steps := []struct {
		name string
		run  func(*testing.T, *harness.Swarm, string)
	}{
		{"Reach", testSealedReach},
		{"NoPlaintextOut", testNoPlaintextOut},
		{"NoForgedPacketIn", testNoForgedPacketIn},
		{"Rotation", testRotation},
		{"DaemonKilled", testEncryptedDaemonKilled},
		{"DeviceKilled", testDeviceKilled},
		{"Refusal", testUnsupportedEncryption},
		{"Ingress", testEncryptedIngress},
		{"NodeRemoved", testEncryptedNodeRemoved},
		{"NothingLeft", testSealedNothingLeft},
	}
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, m) }) {
			t.Logf("step %s failed; later steps may fail because of it", step.name)
		}
	}
}

// wantAllReached waits until a node's probe reaches all n tasks of api by name.
func wantAllReached(t *testing.T, s *harness.Swarm, node string, n int) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, fmt.Sprintf("%s reaches %d tasks", node, n), func() error {
		out, err := s.Exec(t, node, "probe", "/bin/testapp", "resolve", "tasks.api")
		addresses := strings.Fields(out)
		if err != nil || len(addresses) != n {
			return fmt.Errorf("resolve tasks.api: %w", harness.Unexpected(out, err))
		}
		for _, a := range addresses {
			if out, err := s.Exec(t, node, "probe", "/bin/testapp", "get", "http://"+a+"/"); err != nil {
				return fmt.Errorf("%s: %w", a, harness.Unexpected(out, err))
			}
		}
		return nil
	})
}

func testSealedReach(t *testing.T, s *harness.Swarm, m string) {
	if got := s.Docker(t, m, "network", "inspect", "--format", `{{index .Options "skep.encryption"}}`, "sealed"); got != "wireguard" &&
		got != "esp" {
		t.Errorf("the network is encrypted by %q", got)
	}
	for _, n := range s.Nodes {
		wantAllReached(t, s, n.Name, 3)
		seen := map[string]bool{}
		for range 12 {
			out, err := s.Exec(t, n.Name, "probe", "/bin/testapp", "get", "http://api/")
			if err != nil {
				t.Fatalf("%s does not reach the service address: %v", n.Name, err)
			}
			seen[strings.Fields(out + " ?")[0]] = true
		}
		if len(seen) < 2 {
			t.Errorf("twelve requests from %s all went to %v", n.Name, seen)
		}
		if out, err := s.Exec(t, n.Name, "probe", "busybox", "ping", "-c", "1", "-W", "3", resolveAddress(t, s, n.Name, "api")); err != nil {
			t.Errorf("%s: the service address does not answer ping: %v %s", n.Name, err, out)
		}
	}
}

// resolveAddress resolves a name in the probe of a node.
func resolveAddress(t *testing.T, s *harness.Swarm, node, name string) string {
	t.Helper()
	out, err := s.Exec(t, node, "probe", "/bin/testapp", "resolve", name)
	if err != nil {
		t.Fatalf("%s: resolve %s: %v", node, name, err)
	}
	return strings.Fields(out)[0]
}

// devices returns the PIDs of a node's userspace WireGuard devices.
func devices(t *testing.T, node harness.Node) []string {
	t.Helper()
	var pids []string
	own, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", node.PID))
	if err != nil {
		t.Fatal(err)
	}
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range all {
		data, err := os.ReadFile(path)
		args := strings.Split(string(data), "\x00")
		if err != nil || len(args) < 4 || args[1] != "wireguard" {
			continue
		}
		if its, err := os.Readlink(filepath.Join(filepath.Dir(path), "ns/net")); err == nil && its == own {
			pids = append(pids, filepath.Base(filepath.Dir(path)))
		}
	}
	slices.Sort(pids)
	return pids
}

// testEncryptedDaemonKilled kills a daemon under load. Its containers' traffic continues, and the restarted daemon
// adopts the device.
func testEncryptedDaemonKilled(t *testing.T, s *harness.Swarm, _ string) {
	w, other := s.ByRole("worker")[0], s.ByRole("worker")[1]
	before := devices(t, s.Node(t, w))
	far := ownAddress(t, s, w, "api")
	done := make(chan string, 1)
	go func() {
		out, err := s.Exec(t, other, "probe", "/bin/testapp", "load", "http://"+far+"/", "6s", "100")
		done <- fmt.Sprint(out, " ", err)
	}()
	s.Dev(t, "kill", w)
	s.Dev(t, "start", w)
	s.Refresh(t)
	if out := <-done; !strings.Contains(out, " 0 failed") {
		t.Errorf("load while the daemon was killed: %s", out)
	}
	wantAllReached(t, s, other, 3)
	if after := devices(t, s.Node(t, w)); len(before) != 1 || !slices.Equal(before, after) {
		t.Errorf("devices of %s: %v, before the daemon was killed %v", w, after, before)
	}
}

// ownAddress returns the address in the network sealed of a service's task on a node.
func ownAddress(t *testing.T, s *harness.Swarm, node, service string) string {
	t.Helper()
	id := s.Docker(t, node, "ps", "-q", "--filter", "name="+service+`\.`)
	return s.Docker(t, node, "inspect", "--format", "{{.NetworkSettings.Networks.sealed.IPAddress}}", id)
}

func testSealedNothingLeft(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "rm", "api", "probe")
	for _, n := range s.Nodes[:2] { // the third was removed
		harness.Eventually(t, 30*time.Second, "the devices of "+n.Name+" end", func() error {
			if left := devices(t, n); len(left) > 0 {
				return fmt.Errorf("devices are left: %v", left)
			}
			return nil
		})
	}
	s.RemoveNetwork(t, m, "sealed", 30*time.Second)
}

// testNoPlaintextOut captures on every link of every node while all pairs of containers exchange a text.
func testNoPlaintextOut(t *testing.T, s *harness.Swarm, m string) {
	const secret, control = "CANARY-of-the-sealed-network", "CANARY-that-must-be-seen"
	captures := map[string]*capture{}
	for _, n := range s.Nodes {
		captures[n.Name] = newCapture(t, n.PID, secret, control)
	}
	for _, n := range s.Nodes {
		for _, to := range s.Nodes {
			if out, err := s.Exec(t, n.Name, "probe", "/bin/testapp", "get", "http://"+ownAddress(t, s, to.Name, "api")+"/"+secret); err != nil {
				t.Fatalf("%s to %s: %v %s", n.Name, to.Name, err, out)
			}
		}
	}
	// A control packet shows that the capture works and has processed the earlier packets.
	for i, n := range s.Nodes {
		to := s.Nodes[(i+1)%len(s.Nodes)]
		if err := sendUDP(n.PID, netip.MustParseAddr(to.Addr).As4(), 9, []byte(control)); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range captures {
		harness.Eventually(t, 20*time.Second, "the capture on "+name+" sees both what the node sent and what it got", func() error {
			if with, all := c.count(control); with < 2 {
				return fmt.Errorf("%d of %d", with, all)
			}
			return nil
		})
		if with, all := c.count(secret); with != 0 {
			t.Errorf("%s: %d of %d packets are unencrypted", name, with, all)
		}
	}
}

// vxlanOf returns a VXLAN packet with a UDP datagram inside.
func vxlanOf(vni uint32, from, to [4]byte, payload string) []byte {
	udp := binary.BigEndian.AppendUint16(nil, 999)
	udp = binary.BigEndian.AppendUint16(udp, 999)
	udp = binary.BigEndian.AppendUint16(udp, uint16(8+len(payload)))
	udp = append(append(udp, 0, 0), payload...)
	ip := []byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0}
	ip = append(append(ip, from[:]...), to[:]...)
	binary.BigEndian.PutUint16(ip[2:], uint16(len(ip)+len(udp)))
	var sum uint32
	for i := 0; i < len(ip); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum))
	frame := append([]byte{0x02, 0x42}, to[:]...)
	frame = append(append(frame, 0x02, 0x42), from[:]...)
	frame = append(append(append(frame, 8, 0), ip...), udp...)
	return append([]byte{8, 0, 0, 0, byte(vni >> 16), byte(vni >> 8), byte(vni), 0}, frame...)
}

// testNoForgedPacketIn sends a node forged packets of the network as an unprivileged user, from another member and
// from the node itself. None may reach the container.
func testNoForgedPacketIn(t *testing.T, s *harness.Swarm, m string) {
	const forged, control = "FORGED-into-the-sealed-network", "REAL-in-the-sealed-network"
	victim, other := s.Node(t, s.ByRole("worker")[0]), s.Node(t, s.ByRole("worker")[1])
	id := s.Docker(t, victim.Name, "ps", "-q", "--filter", `name=api\.`)
	var pid int
	if _, err := fmt.Sscan(s.Docker(t, victim.Name, "inspect", "--format", "{{.State.Pid}}", id), &pid); err != nil {
		t.Fatal(err)
	}
	c := newCapture(t, pid, forged, control)
	var vni, port uint32
	options := s.Docker(t, m, "network", "inspect", "--format",
		`{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}} {{index .Options "skep.encryption.port"}}`, "sealed")
	if _, err := fmt.Sscan(options, &vni, &port); err != nil {
		t.Fatalf("options %q: %v", options, err)
	}
	to := netip.MustParseAddr(ownAddress(t, s, victim.Name, "api")).As4()
	from := netip.MustParseAddr(ownAddress(t, s, other.Name, "api")).As4()
	inner := vxlanOf(vni, from, to, forged)
	for _, sender := range []harness.Node{other, victim} {
		for _, at := range []int{4789, 21819, int(port)} {
			for _, data := range [][]byte{inner, inner[8+14:], append([]byte{4, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, inner[8+14:]...)} {
				if err := sendUDP(sender.PID, netip.MustParseAddr(victim.Addr).As4(), at, data); err != nil && !errors.Is(err, unix.ECONNREFUSED) {
					t.Fatal(err)
				}
			}
		}
	}
	if out, err := s.Exec(t, other.Name, "probe", "/bin/testapp", "get",
		"http://"+ownAddress(t, s, victim.Name, "api")+"/"+control); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	harness.Eventually(t, 20*time.Second, "the capture sees the genuine packet", func() error {
		if with, all := c.count(control); with == 0 {
			return fmt.Errorf("%d of %d", with, all)
		}
		return nil
	})
	if with, _ := c.count(forged); with != 0 {
		t.Errorf("%d forged packets reached the container", with)
	}
}

// preshared returns the preshared keys of a node's device, by peer.
func preshared(t *testing.T, n harness.Node) map[string]string {
	t.Helper()
	socket := ""
	for _, pid := range devices(t, n) {
		data, err := os.ReadFile("/proc/" + pid + "/cmdline")
		if err != nil {
			t.Fatal(err)
		}
		socket = strings.Split(string(data), "\x00")[3]
	}
	c, err := (&net.Dialer{}).DialContext(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "get=1\n\n"); err != nil {
		t.Fatal(err)
	}
	out, peer := map[string]string{}, ""
	for lines := bufio.NewScanner(c); lines.Scan(); {
		switch k, v, _ := strings.Cut(lines.Text(), "="); k {
		case "public_key":
			peer = v
		case "preshared_key":
			out[peer] = v
		case "errno":
			return out
		}
	}
	t.Fatalf("the device of %s did not answer", n.Name)
	return nil
}

// wantOtherKeys waits until all keys of a node's device have changed, and returns them.
func wantOtherKeys(t *testing.T, n harness.Node, before map[string]string, peers int) map[string]string {
	t.Helper()
	var now map[string]string
	harness.Eventually(t, 20*time.Second, fmt.Sprintf("%s has %d peers with new keys", n.Name, peers), func() error {
		now = preshared(t, n)
		for peer, key := range now {
			if before[peer] == key {
				return errors.New("one is as before")
			}
		}
		if len(now) != peers {
			return fmt.Errorf("%v peers", len(now))
		}
		return nil
	})
	return now
}

// testRotation rotates the keys ten times under traffic and checks that no packet is lost.
func testRotation(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")
	to := ownAddress(t, s, w[1], "api")
	result := make(chan string, 1)
	go func() {
		out, err := s.Exec(t, w[0], "probe", "busybox", "ping", "-q", "-i", "0.01", "-c", "1500", "-W", "5", to)
		if err != nil {
			out += err.Error()
		}
		result <- out
	}()
	keys := preshared(t, s.Node(t, w[0]))
	for range 10 {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "net", "rotate-keys")
		keys = wantOtherKeys(t, s.Node(t, w[0]), keys, 2)
	}
	out := <-result
	t.Log(harness.LastLine(out))
	if !strings.Contains(out, "1500 packets transmitted, 1500 packets received, 0% packet loss") {
		t.Errorf("ten rotations under 1500 packets: %s", out)
	}
	harness.Eventually(t, 20*time.Second, "two nodes share one key", func() error { // the last rotation may be under way
		a, b := preshared(t, s.Node(t, w[0])), preshared(t, s.Node(t, w[1]))
		common := 0
		for _, x := range a {
			for _, y := range b {
				if x == y {
					common++
				}
			}
		}
		if common != 1 {
			return fmt.Errorf("%v and %v share %d", a, b, common)
		}
		return nil
	})
	wantAllReached(t, s, w[0], 3)
}

// testDeviceKilled kills a device and checks that it is restarted with its configuration.
func testDeviceKilled(t *testing.T, s *harness.Swarm, _ string) {
	w := s.Node(t, s.ByRole("worker")[0])
	before := devices(t, w)
	var pid int
	if _, err := fmt.Sscan(strings.Join(before, " "), &pid); err != nil {
		t.Fatal(err)
	}
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 30*time.Second, "another device runs", func() error {
		if now := devices(t, w); len(now) != 1 || slices.Equal(now, before) {
			return fmt.Errorf("got %v", now)
		}
		return nil
	})
	wantAllReached(t, s, w.Name, 3)
	wantAllReached(t, s, s.ByRole("worker")[1], 3)
}

// testUnsupportedEncryption requests a method that no node supports.
func testUnsupportedEncryption(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "network", "create", "-d", "overlay", "--opt", "encrypted", "--opt", "skep.encryption=esp", "kernel")
	defer s.Docker(t, m, "network", "rm", "kernel")
	labels := s.Docker(t, m, "node", "inspect", "self", "--format", `{{index .Description.Engine.Labels "skep.encryption"}}`)
	if strings.Contains(","+labels+",", ",esp,") {
		return // the kernel supports it
	}
	s.Docker(t, m, "service", "create", "-d", "--name", "refused", "--network", "kernel", testimage.V1)
	defer s.Docker(t, m, "service", "rm", "refused")
	harness.Eventually(t, 20*time.Second, "the task reports the reason", func() error {
		all, err := s.Tasks(t, m, "refused")
		if err != nil || len(all) != 1 || !strings.Contains(all[0].Error, "network encryption esp not supported on 3 nodes") {
			return harness.Unexpected(fmt.Sprint(all), err)
		}
		return nil
	})
	if out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "explain", "refused"); !strings.Contains(out,
		"Encryption refused 3 nodes") {
		t.Errorf("skep explain says\n%s", out)
	}
}

// testEncryptedNodeRemoved removes a node. The others rotate their keys and drop it as a peer.
func testEncryptedNodeRemoved(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")
	before := preshared(t, s.Node(t, m))
	s.Docker(t, m, "node", "rm", "--force", w[1])
	wantOtherKeys(t, s.Node(t, m), before, 1)
	wantAllReached(t, s, m, 2)
	wantAllReached(t, s, w[0], 2)
}
