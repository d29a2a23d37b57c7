package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// TestESP is the counterpart of TestEncryption for kernels with ESP. The leader chooses ESP, requests pass in both
// directions, nothing is unencrypted, and no request is lost while keys rotate, a daemon is down, and security
// associations are deleted.
func TestESP(t *testing.T) {
	if err := kernelHasESP(); err != nil {
		t.Skipf("this kernel has no ESP; make full-kernel runs this test on one that does: %v", err)
	}
	s := harness.NewSwarm(t, 1, 2)
	m := s.ByRole("manager")[0]
	// A daemon's restart can take half a minute on a busy emulated machine. With the default heartbeat its node would be
	// declared down meanwhile, and the others would stop sending to it.
	s.Docker(t, m, "swarm", "update", "--dispatcher-heartbeat", "30s")
	s.LoadImages(t)
	s.Docker(t, m, "network", "create", "-d", "overlay", "--opt", "encrypted", "sealed")
	if how, port := optionsOf(t, s, m, "sealed"); how != netspec.ESP || port != netspec.ESPPort {
		t.Fatalf("all nodes support ESP, but the network is encrypted by %q on port %d", how, port)
	}
	s.Docker(t, m, "service", "create", "-d", "--name", "api", "--mode", "global", "--network", "sealed",
		"--env", "GREETING={{.Node.Hostname}}",
		testimage.V1, "serve", ":80")
	s.WantRunning(t, m, "api", 3, 2*time.Minute)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Swarm, string)
	}{
		{"Reach", testESPReach},
		{"KeysChange", testESPKeysChange},
		{"AssociationsLost", testESPLost},
		{"PowerLost", testESPPowerLost},
		{"NothingLeft", testESPNothingLeft},
	} {
		begin := time.Now()
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, m) }) {
			t.Logf("step %s failed; later steps may fail because of it", step.name)
		}
		t.Logf("%s took %s", step.name, time.Since(begin).Round(time.Second))
	}
}

// kernelHasESP tries to create a security association in a temporary namespace.
func kernelHasESP() error {
	return harness.InNetNS("/proc/self/ns/net", func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		a := []byte{192, 0, 2, 1}
		return netlink.XfrmStateAdd(&netlink.XfrmState{
			Src: a, Dst: a, Proto: netlink.XFRM_PROTO_ESP, Mode: netlink.XFRM_MODE_TRANSPORT, Spi: 0x1000,
			Aead: &netlink.XfrmStateAlgo{Name: "rfc4106(gcm(aes))", Key: make([]byte, netspec.ESPKeySize), ICVLen: 64},
		})
	})
}

// associations are a node's security associations: the inbound SPIs, and the outbound SPI for each peer.
type associations struct {
	receives []int
	sends    map[string]int
	policies int
}

func listAssociations(t *testing.T, s *harness.Swarm, node string) associations {
	t.Helper()
	n, out := s.Node(t, node), associations{sends: map[string]int{}}
	err := harness.InNetNS(harness.NetNS(n.PID), func() error {
		states, err := netlink.XfrmStateList(netlink.FAMILY_V4)
		if err != nil {
			return err
		}
		for _, x := range states {
			if x.Dst.String() == n.Addr {
				out.receives = append(out.receives, x.Spi)
			} else {
				out.sends[x.Dst.String()] = x.Spi
			}
		}
		policies, err := netlink.XfrmPolicyList(netlink.FAMILY_V4)
		out.policies = len(policies)
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v", node, err)
	}
	return out
}

// wantAssociations waits until all nodes have exactly the state that they need: three inbound generations and one
// outbound per peer, a policy per peer, and the two guard policies. No node may send with an SPI in before. It returns
// all SPIs.
func wantAssociations(t *testing.T, s *harness.Swarm, before []int) []int {
	t.Helper()
	var all []int
	harness.Eventually(t, 90*time.Second, "all nodes have the associations that they need", func() error {
		all = nil
		peers := len(s.Nodes) - 1
		for _, n := range s.Nodes {
			a := listAssociations(t, s, n.Name)
			if len(a.receives) != 3*peers || len(a.sends) != peers || a.policies != peers+2 {
				return fmt.Errorf("%s has %+v", n.Name, a)
			}
			for to, spi := range a.sends {
				if slices.Contains(before, spi) {
					return fmt.Errorf("%s still sends to %s by %#x", n.Name, to, spi)
				}
				all = append(all, spi)
			}
			all = append(all, a.receives...)
		}
		return nil
	})
	return all
}

// traffic is a command that runs in a container until it is stopped.
type traffic struct {
	command string
	result  chan string
}

// startTraffic starts a command in the task of api on a node. No other process has the same arguments.
func startTraffic(t *testing.T, s *harness.Swarm, node string, command ...string) *traffic {
	t.Helper()
	tr := &traffic{command: strings.Join(command, "\x00"), result: make(chan string, 1)}
	id := s.Docker(t, node, "ps", "-q", "--filter", `name=api\.`)
	go func() {
		out, err := s.TryDocker(t, 10*time.Minute, node, append([]string{"exec", id}, command...)...)
		if err != nil {
			out += err.Error()
		}
		tr.result <- out
	}()
	harness.Eventually(t, 30*time.Second, command[0]+" runs", func() error {
		if tr.pid() == 0 {
			return errors.New("it does not")
		}
		return nil
	})
	return tr
}

// pid returns the PID of the command itself, not of the docker client.
func (tr *traffic) pid() (pid int) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range all {
		data, err := os.ReadFile(path)
		if err == nil && string(data) == tr.command+"\x00" {
			_, _ = fmt.Sscan(filepath.Base(filepath.Dir(path)), &pid)
		}
	}
	return pid
}

// stop interrupts the command and returns its output.
func (tr *traffic) stop(t *testing.T) string {
	t.Helper()
	if pid := tr.pid(); pid != 0 {
		if err := unix.Kill(pid, unix.SIGINT); err != nil {
			t.Fatal(err)
		}
	}
	out := <-tr.result
	t.Log(strings.ReplaceAll(strings.TrimSpace(out), "\n", " | "))
	return out
}

func testESPReach(t *testing.T, s *harness.Swarm, m string) {
	for _, n := range s.Nodes {
		labels := s.Docker(t, m, "node", "inspect", n.Name, "--format", `{{index .Description.Engine.Labels "skep.encryption"}}`)
		if !strings.Contains(labels, netspec.ESP) || !strings.Contains(labels, netspec.WireGuard) {
			t.Errorf("%s supports only %q, so the leader had no choice", n.Name, labels)
		}
	}
	s.WantEachReached(t)
	wantAssociations(t, s, nil)
	s.WantNetCheckClean(t, m)
}

// espKinds classifies a packet: it contains the text (clear), is VXLAN on the ESP network's port without ESP (bare),
// or is ESP (sealed).
func espKinds(packet []byte, text string) (kinds []string) {
	if bytes.Contains(packet, []byte(text)) {
		kinds = append(kinds, "clear")
	}
	if len(packet) < 14+28 || binary.BigEndian.Uint16(packet[12:]) != unix.ETH_P_IP {
		return kinds
	}
	switch p := packet[14:]; {
	case p[9] == unix.IPPROTO_UDP && binary.BigEndian.Uint16(p[22:]) == netspec.ESPPort:
		kinds = append(kinds, "bare")
	case p[9] == unix.IPPROTO_ESP:
		kinds = append(kinds, "sealed")
	}
	return kinds
}

// testESPKeysChange rotates keys under traffic, also while a daemon is down and keeps the old keys. No request is
// lost, and nothing leaves a node unencrypted.
func testESPKeysChange(t *testing.T, s *harness.Swarm, m string) {
	const secret = "CANARY-of-the-sealed-network"
	w := s.ByRole("worker")
	captures := map[string]*capture{}
	for _, n := range s.Nodes {
		captures[n.Name] = captureIn(t, harness.NetNS(n.PID), func(packet []byte) []string { return espKinds(packet, secret) })
	}
	// An emulated machine is slow while a daemon starts. A request that was really lost still fails after a minute.
	load := startTraffic(t, s, m, "/bin/testapp", "load", "http://api/"+secret, "10m", "5", "1m")
	pings := startTraffic(t, s, w[0], "busybox", "ping", "-q", "-i", "0.2", "-W", "10", "-p", "5a", ownAddress(t, s, w[1], "api"))
	rotate := func() {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "net", "rotate-keys")
	}
	before := wantAssociations(t, s, nil)
	for range 2 {
		rotate()
		before = wantAssociations(t, s, before)
	}

	epoch := keyEpoch(t, s, m, w[1])
	old := listAssociations(t, s, m).receives
	s.Dev(t, "kill", w[1])
	rotate()
	harness.Eventually(t, 30*time.Second, "the others have new keys", func() error {
		if slices.Equal(listAssociations(t, s, m).receives, old) {
			return errors.New("the same as before")
		}
		return nil
	})
	logged := len(s.DaemonLog(t, w[1]))
	s.Dev(t, "start", w[1])
	s.Refresh(t)
	wantAssociations(t, s, before)
	if got := keyEpoch(t, s, m, w[1]); got != epoch {
		t.Errorf("a restarted daemon changed its epoch to %q from %q", got, epoch)
	}
	if later := s.DaemonLog(t, w[1])[logged:]; strings.Contains(later, "differed from the plan") ||
		strings.Contains(later, "lost ESP associations") {
		t.Errorf("a restarted daemon repaired correct state:\n%s", later)
	}

	if out := load.stop(t); !strings.Contains(out, " 0 failed") || strings.HasPrefix(out, "0 ") {
		t.Errorf("load while keys changed: %s", out)
	}
	if out := pings.stop(t); !strings.Contains(out, " 0% packet loss") {
		t.Errorf("packets while keys changed: %s", out)
	}
	for name, c := range captures {
		sealed, all := c.count("sealed")
		seen, _ := c.count("clear")
		bare, _ := c.count("bare")
		t.Logf("%s: %d of %d packets are ESP", name, sealed, all)
		if sealed == 0 || seen+bare != 0 {
			t.Errorf("%s: of %d packets %d are ESP, %d hold what containers sent, %d are VXLAN", name, all, sealed, seen, bare)
		}
	}
	s.WantEachReached(t)
	s.WantNetCheckClean(t, m)
}

// keyEpoch returns the epoch from which a node's keys are derived.
func keyEpoch(t *testing.T, s *harness.Swarm, m, node string) string {
	t.Helper()
	return s.Docker(t, m, "node", "inspect", node, "--format", `{{index .Description.Engine.Labels "`+netspec.ESPEpochLabel+`"}}`)
}

// testESPLost deletes a node's associations. It requests new keys and recovers.
func testESPLost(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")[0]
	epoch := keyEpoch(t, s, m, w)
	err := harness.InNetNS(harness.NetNS(s.Node(t, w).PID), func() error { return netlink.XfrmStateFlush(netlink.XFRM_PROTO_ESP) })
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, "the node starts a new epoch", func() error {
		if keyEpoch(t, s, m, w) == epoch {
			return errors.New("it has not")
		}
		return nil
	})
	wantAssociations(t, s, nil)
	s.WantEachReached(t)
	s.WantNetCheckClean(t, m)
}

// testESPPowerLost restarts a node after a power loss.
func testESPPowerLost(t *testing.T, s *harness.Swarm, m string) {
	w := s.ByRole("worker")[1]
	epoch := keyEpoch(t, s, m, w)
	s.Dev(t, "kill", w, "--containers")
	s.Dev(t, "start", w)
	s.Refresh(t)
	harness.Eventually(t, 2*time.Minute, "its task runs again, with new keys", func() error {
		up, err := s.Running(t, m, "api")
		if err != nil || len(up) != 3 || keyEpoch(t, s, m, w) == epoch {
			return harness.Unexpected(fmt.Sprint(up), err)
		}
		return hasContainer(t, s, w, "api")
	})
	wantAssociations(t, s, nil)
	s.WantEachReached(t)
	s.WantNetCheckClean(t, m)
}

// hasContainer returns an error unless one container of a service runs on a node.
func hasContainer(t *testing.T, s *harness.Swarm, node, service string) error {
	t.Helper()
	id, err := s.TryDocker(t, 20*time.Second, node, "ps", "-q", "--filter", "name="+service+`\.`)
	if err == nil && len(strings.Fields(id)) != 1 {
		err = fmt.Errorf("containers of %s on %s: %q", service, node, id)
	}
	return err
}

func testESPNothingLeft(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "rm", "api")
	for _, n := range s.Nodes {
		harness.Eventually(t, time.Minute, "nothing is left at "+n.Name, func() error {
			if a := listAssociations(t, s, n.Name); len(a.receives)+len(a.sends)+a.policies > 0 {
				return fmt.Errorf("%+v", a)
			}
			return nil
		})
	}
	s.RemoveNetwork(t, m, "sealed", time.Minute)
}
