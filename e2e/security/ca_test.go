package security

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

// TestCA rotates the root certificate of a swarm under a running service: with all nodes up, with one down, with one
// that never returns, and to a user-supplied root.
func TestCA(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 2)
	s.LoadImages(t)
	m, other := "m1", "m2"
	s.Docker(t, m, "service", "create", "--detach", "--name", "steady", "--replicas", "10", testimage.V1)
	before := s.WantRunning(t, m, "steady", 10, 60*time.Second)
	oldTokens, oldRoot, oldIssuers := joinTokens(t, s, m), s.Docker(t, m, "swarm", "ca"), nodeIssuers(t, s, m)

	// The client waits for the rotation and shows its progress; other clients keep working.
	var out string
	whileWriting(t, s, other, "steady", func() { out = s.Docker(t, m, "swarm", "ca", "--rotate") })
	newRoot := s.Docker(t, m, "swarm", "ca")
	if !strings.Contains(out, newRoot) || !strings.Contains(out, "desired root digest: sha256:") || newRoot == oldRoot {
		t.Errorf("the rotation printed %q, the root is\n%s", out, newRoot)
	}
	wantIssuers(t, s, other, oldIssuers)
	for role, token := range joinTokens(t, s, m) {
		if token == oldTokens[role] {
			t.Errorf("the token of a %s did not change", role)
		}
	}

	// A node that is down is reported and blocks the rotation until it returns.
	oldIssuers = nodeIssuers(t, s, m)
	s.Dev(t, "kill", "w2")
	s.Docker(t, m, "swarm", "ca", "--rotate", "--detach", "--quiet")
	wantWaiting(t, s, m, "w2")
	if out := s.Docker(t, m, "info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}"); out != "true" {
		t.Errorf("the rotation is under way without w2: %s", out)
	}
	s.Dev(t, "start", "w2")
	wantRotated(t, s, m)
	wantIssuers(t, s, other, oldIssuers)

	// A node that does not return is removed, and cannot rejoin.
	s.Dev(t, "kill", "w2")
	s.Docker(t, m, "swarm", "ca", "--rotate", "--detach")
	wantWaiting(t, s, m, "w2")
	s.Docker(t, m, "node", "rm", "--force", "w2")
	wantRotated(t, s, m)
	s.Dev(t, "start", "w2")
	s.Docker(t, "w2", "swarm", "leave", "--force")
	addr := s.Node(t, m).Addr + ":2377"
	s.WantRefused(t, "w2", "remote CA does not match fingerprint", "swarm", "join", "--token", oldTokens["worker"], addr)
	s.Docker(t, "w2", "swarm", "join", "--token", joinTokens(t, s, m)["worker"], addr)

	// A user-supplied root, and a custom certificate lifetime.
	brought, stranger := generateRoot(t, s), generateRoot(t, s)
	s.WantRefused(t, m, "the CA key does not belong to the CA certificate", "swarm", "ca", "--rotate", "--ca-cert", brought.cert,
		"--ca-key", stranger.key)
	s.Docker(t, m, "swarm", "ca", "--rotate", "--ca-cert", brought.cert, "--ca-key", brought.key, "--cert-expiry", "48h", "--quiet")
	if shown := s.Docker(t, m, "swarm", "ca"); shown != strings.TrimSpace(string(brought.root.CertPEM)) {
		t.Errorf("the root is not the supplied one:\n%s", shown)
	}
	leaf := nodeCertificate(t, s, other)
	if err := leaf.CheckSignatureFrom(brought.root.Certs[0]); err != nil || time.Until(leaf.NotAfter) > 48*time.Hour {
		t.Errorf("the certificate of %s expires at %v: %v", other, leaf.NotAfter, err)
	}

	// None of this restarted a task, except on the node that was down.
	up, err := s.Running(t, other, "steady")
	if err != nil {
		t.Fatal(err)
	}
	for _, one := range before {
		if one.Node != "w2" && !slices.ContainsFunc(up, func(u harness.Task) bool { return u.ID == one.ID }) {
			t.Errorf("task %s on %s did not survive", one.Name, one.Node)
		}
	}
}

// whileWriting calls do while a client keeps updating a service, at least three times. No update may fail or be slow,
// and no node may go down.
func whileWriting(t *testing.T, s *harness.Swarm, m, service string, do func()) {
	t.Helper()
	stop, done := make(chan struct{}), make(chan struct{})
	turns := 0
	var wrong []string
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				if turns >= 3 { // it may take less than a second
					return
				}
			default:
			}
			turns++
			if _, err := s.TryDocker(t, 5*time.Second, m, "service", "update", "--detach", "--label-add", fmt.Sprint("turn=", turns),
				service); err != nil {
				wrong = append(wrong, err.Error())
			}
			nodes, err := s.TryDocker(t, 5*time.Second, m, "node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
			if err != nil || strings.Contains(nodes, "Down") || strings.Contains(nodes, "Unreachable") {
				wrong = append(wrong, fmt.Sprint(nodes, err))
			}
		}
	}()
	do()
	close(stop)
	<-done
	if len(wrong) > 0 {
		t.Errorf("of %d updates during and just after the rotation, these failed: %q", turns, wrong)
	}
}

// externalRoot is a root certificate created outside the swarm.
type externalRoot struct {
	root      *pki.Root
	cert, key string // files
}

func generateRoot(t *testing.T, s *harness.Swarm) externalRoot {
	t.Helper()
	root, err := pki.NewRoot(rand.Reader, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	r := externalRoot{root: root, cert: filepath.Join(dir, "ca.pem"), key: filepath.Join(dir, "ca.key")}
	if err := errors.Join(os.WriteFile(r.cert, root.CertPEM, 0o600), os.WriteFile(r.key, root.KeyPEM, 0o600)); err != nil {
		t.Fatal(err)
	}
	return r
}

// nodeCertificate reads a node's certificate from its disk.
func nodeCertificate(t *testing.T, s *harness.Swarm, node string) *x509.Certificate {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(s.Node(t, node).Dir, "data", "swarm", "certificates", "swarm-node.crt"))
	if err != nil {
		t.Fatal(err)
	}
	chain, err := pki.ParseCerts(data)
	if err != nil {
		t.Fatal(err)
	}
	return chain[0]
}

func joinTokens(t *testing.T, s *harness.Swarm, m string) map[string]string {
	t.Helper()
	return map[string]string{
		"worker":  s.Docker(t, m, "swarm", "join-token", "-q", "worker"),
		"manager": s.Docker(t, m, "swarm", "join-token", "-q", "manager"),
	}
}

// nodeIssuers returns the public key of the issuer of every node's certificate, by host name.
func nodeIssuers(t *testing.T, s *harness.Swarm, m string) map[string]string {
	t.Helper()
	ids := strings.Fields(s.Docker(t, m, "node", "ls", "-q"))
	out := s.Docker(t, m, append([]string{"node", "inspect"}, ids...)...)
	var nodes []struct {
		Description struct {
			Hostname string
			TLSInfo  struct{ CertIssuerPublicKey string }
		}
	}
	if err := json.Unmarshal([]byte(out), &nodes); err != nil {
		t.Fatal(err)
	}
	issuers := map[string]string{}
	for _, n := range nodes {
		issuers[n.Description.Hostname] = n.Description.TLSInfo.CertIssuerPublicKey
	}
	return issuers
}

// wantIssuers checks that all nodes have an issuer in common that none had before.
func wantIssuers(t *testing.T, s *harness.Swarm, m string, before map[string]string) {
	t.Helper()
	now := nodeIssuers(t, s, m)
	if len(now) != len(before) || len(slices.Compact(slices.Sorted(maps.Values(now)))) != 1 {
		t.Errorf("the issuers are %v", now)
	}
	for host, issuer := range now {
		if issuer == before[host] {
			t.Errorf("the certificate of %s is from the old root", host)
		}
	}
}

// wantWaiting waits until a rotation is blocked by exactly one node, and skep status reports that.
func wantWaiting(t *testing.T, s *harness.Swarm, m, node string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, "only "+node+" needs rotation", func() error {
		out := s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}} {{.TLSStatus}}")
		if strings.Count(out, "Needs Rotation") != 1 || !strings.Contains(out, node+" Needs Rotation") {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	harness.Eventually(t, 10*time.Second, "skep status reports it", func() error {
		out, err := harness.Try(t, 10*time.Second, harness.SkepBinary(t), "status", "-H", "unix://"+s.Node(t, m).Socket)
		if !strings.Contains(out, "root certificate is being replaced") || !strings.Contains(out, node) {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// wantRotated waits for the end of a rotation.
func wantRotated(t *testing.T, s *harness.Swarm, m string) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, "the rotation ends", func() error {
		if s.Docker(t, m, "info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}") != "false" {
			return fmt.Errorf("it is in progress:\n%s", s.Docker(t, m, "node", "ls", "--format", "{{.Hostname}} {{.TLSStatus}}"))
		}
		return nil
	})
}

// signer is a real cfssl server in the network of a node, with mutual TLS.
type signer struct {
	t    *testing.T
	pid  int // of a process in the network
	args []string
	cmd  *exec.Cmd
	url  string
}

// newSigner prepares a server that signs with a root and accepts clients with a certificate from one of the trusted
// roots.
func newSigner(t *testing.T, s *harness.Swarm, node string, ca externalRoot, trusted string) *signer {
	t.Helper()
	n := s.Node(t, node)
	dir := t.TempDir()
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	keyPEM, err := pki.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.ParseIP(n.Addr)},
	}, ca.root.Certs[0], key.Public(), ca.root.Key)
	if err != nil {
		t.Fatal(err)
	}
	const config = `{"signing": {
  "default": {"usages": ["signing", "key encipherment", "server auth", "client auth"], "expiry": "720h"},
  "profiles": {"CA": {"usages": ["cert sign", "crl sign"], "expiry": "87600h", "ca_constraint": {"is_ca": true},
    "allowed_extensions": ["2.5.29.19"]}}}}`
	for name, data := range map[string][]byte{
		"config.json": []byte(config), "server.key": keyPEM, "trusted.pem": []byte(trusted),
		"server.pem": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	g := &signer{t: t, pid: n.PID, url: "https://" + n.Addr + ":8888/api/v1/cfssl/sign"}
	g.args = []string{
		"cfssl", "serve", "-address", n.Addr, "-port", "8888", "-config", filepath.Join(dir, "config.json"), "-ca", ca.cert, "-ca-key", ca.key,
		"-tls-cert", filepath.Join(dir, "server.pem"), "-tls-key", filepath.Join(dir, "server.key"),
		"-mutual-tls-ca", filepath.Join(dir, "trusted.pem"),
	}
	t.Cleanup(g.stop)
	return g
}

func (g *signer) start() {
	g.t.Helper()
	g.cmd = exec.Command("nsenter", append([]string{"--net=/proc/" + fmt.Sprint(g.pid) + "/ns/net"}, g.args...)...)
	var out bytes.Buffer
	g.cmd.Stdout, g.cmd.Stderr = &out, &out
	if err := g.cmd.Start(); err != nil {
		g.t.Fatal(err)
	}
	u, err := url.Parse(g.url)
	if err != nil {
		g.t.Fatal(err)
	}
	harness.Eventually(g.t, 20*time.Second, "cfssl listens", func() error {
		host, port, _ := strings.Cut(u.Host, ":")
		return exec.Command("nsenter", "--net=/proc/"+fmt.Sprint(g.pid)+"/ns/net", "bash", "-c", "</dev/tcp/"+host+"/"+port).
			Run()
	})
}

func (g *signer) stop() {
	if g.cmd == nil {
		return
	}
	_ = g.cmd.Process.Kill()
	_ = g.cmd.Wait()
	g.cmd = nil
}

// TestExternalCA moves a swarm's root CA to a real cfssl server and back.
func TestExternalCA(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	if _, err := exec.LookPath("cfssl"); err != nil {
		t.Fatal("install Debian's golang-cfssl: make deps-e2e")
	}
	const m = "m1"
	ca := generateRoot(t, s)
	signer := newSigner(t, s, m, ca, s.Docker(t, m, "swarm", "ca")+"\n"+string(ca.root.CertPEM))
	external := "protocol=cfssl,url=" + signer.url + ",cacert=" + ca.cert
	rotate := []string{"swarm", "ca", "--rotate", "--ca-cert", ca.cert, "--external-ca", external, "--quiet"}
	s.WantRefused(t, m, "no external CA can be reached", rotate...)
	s.WantRefused(t, m, "must begin with https://", "swarm", "update", "--external-ca", "protocol=cfssl,url=http://10.0.0.1/")
	signer.start()
	s.Docker(t, m, rotate...)
	for _, node := range []string{m, "w1", "w2"} {
		leaf := nodeCertificate(t, s, node)
		if err := leaf.CheckSignatureFrom(ca.root.Certs[0]); err != nil || time.Until(leaf.NotAfter) > 721*time.Hour {
			t.Errorf("the certificate of %s expires at %v: %v", node, leaf.NotAfter, err)
		}
	}
	// Without the server no certificate is issued, and everything else keeps working.
	signer.stop()
	s.Docker(t, m, "node", "promote", "w1")
	harness.Eventually(t, 20*time.Second, "skep status or the log reports why w1 is not a manager", func() error {
		data, err := os.ReadFile(filepath.Join(s.Node(t, m).Dir, "daemon.log"))
		if err != nil {
			return err
		}
		if !strings.Contains(string(data), "certificates not signed, trying again") {
			return errors.New("the log does not")
		}
		return nil
	})
	signer.start()
	s.WantManagers(t, 2, []string{m, "w1"})
	// Back to an internal root, which the server cross-signs for the transition.
	s.Docker(t, m, "swarm", "ca", "--rotate", "--quiet")
	signer.stop()
	s.Docker(t, m, "node", "demote", "w1")
	s.WantWorker(t, "w1")
}

// TestLimitedTokens joins nodes with expiring tokens using the docker client, and checks that the tokens are rejected
// afterwards.
func TestLimitedTokens(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	const m = "m1"
	addr := s.Node(t, m).Addr + ":2377"
	skep := func(args ...string) string {
		return harness.Run(t, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, m).Socket}, args...)...)
	}
	create := func(args ...string) (token, id string) {
		var made struct {
			Token string `json:"token"`
			Info  struct {
				ID string `json:"id"`
			} `json:"info"`
		}
		if err := json.Unmarshal([]byte(skep(append([]string{"--json", "token", "create"}, args...)...)), &made); err != nil {
			t.Fatal(err)
		}
		return made.Token, made.Info.ID
	}
	for _, w := range []string{"w1", "w2"} {
		s.Docker(t, w, "swarm", "leave")
	}
	once, id := create("--role", "manager", "--ttl", "1h", "--uses", "1", "--label", "site=lab")
	s.Docker(t, "w1", "swarm", "join", "--token", once, addr)
	s.WantManagers(t, 2, []string{m, "w1"})
	s.WantRefused(t, "w2", "it has been used up", "swarm", "join", "--token", once, addr)
	if out := skep("token", "ls"); !strings.Contains(out, id[:12]) || !strings.Contains(out, "1/1") || !strings.Contains(out, "site=lab") ||
		strings.Contains(out, once) {
		t.Errorf("token ls: %s", out)
	}
	brief, id := create("--ttl", "1s", "--uses", "0")
	harness.Eventually(t, 20*time.Second, "the token expires", func() error {
		if out := skep("token", "ls"); !strings.Contains(out, "void: it expired") {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	s.WantRefused(t, "w2", "it expired", "swarm", "join", "--token", brief, addr)
	skep("token", "rm", id)
	s.WantRefused(t, "w2", "A valid join token is necessary to join this cluster", "swarm", "join", "--token", brief, addr)
	many, _ := create("--uses", "0")
	s.Docker(t, "w2", "swarm", "join", "--token", many, addr)
	if state := s.Docker(t, "w2", "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}"); state != "active false" {
		t.Errorf("w2 is %s", state)
	}
}
