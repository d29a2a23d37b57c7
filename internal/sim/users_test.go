package sim

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// apiUser is a user on a separate machine, with the credentials from `skep user add`.
type apiUser struct {
	w     *world
	cert  tls.Certificate
	roots *x509.CertPool
}

// addUser has the swarm issue a certificate for a new user, or renew one.
func (w *world) addUser(path string, body map[string]any, life time.Duration) *apiUser {
	w.t.Helper()
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		w.t.Fatal(err)
	}
	csr, err := pki.NewCSR(rand.Reader, key)
	if err != nil {
		w.t.Fatal(err)
	}
	body["certificate"] = map[string]any{"csr": csr, "life": fmt.Sprintf("%ds", int(life.Seconds()))}
	var raw json.RawMessage
	if err := w.any("POST", path, body, &raw); err != nil {
		w.t.Fatal(err)
	}
	var made skepv1.UserCertificateResponse
	if err := protojson.Unmarshal(raw, &made); err != nil || len(made.GetWarnings()) > 0 {
		w.t.Fatal(err, made.GetWarnings())
	}
	p := &apiUser{w: w, roots: x509.NewCertPool()}
	p.roots.AppendCertsFromPEM(made.GetAuthority())
	block, _ := pem.Decode(made.GetCertificate())
	p.cert = tls.Certificate{Certificate: [][]byte{block.Bytes}, PrivateKey: key}
	return p
}

// open starts a request to a manager's user API.
func (p *apiUser) open(m *machine, method, path string, in any) (*http.Response, error) {
	var body bytes.Buffer
	if err := json.NewEncoder(&body).Encode(in); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(context.Background(), method, "https://"+m.ip+":2376"+path, &body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	config := &tls.Config{RootCAs: p.roots, MinVersion: tls.VersionTLS12}
	if p.cert.Certificate != nil {
		config.Certificates = []tls.Certificate{p.cert}
	}
	transport := &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: config,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return p.w.net.Host("10.7.7.7").Dial(ctx, addr)
		},
	}
	return transport.RoundTrip(req)
}

// ask makes a request and returns the error that the user sees.
func (p *apiUser) ask(m *machine, method, path string, in any) error {
	resp, err := p.open(m, method, path, in)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 {
		return &apiError{resp.StatusCode, string(data)}
	}
	return err
}

// TestUsers grants users access to three managers, and revokes it.
func TestUsers(t *testing.T) {
	inWorld(t, 21, 4, func(w *world) {
		w.initSwarm(3)
		managers := w.machines[:3]
		anonymous := &apiUser{w: w}
		for _, m := range managers {
			if err := anonymous.ask(m, "GET", "/_ping", nil); err == nil || strings.Contains(err.Error(), "tls") {
				t.Errorf("without users, something answers at %s: %v", m.name, err)
			}
		}
		w.mustCreate(service("app", 1))
		may := func(p *apiUser, who, method, path string, in any, want string) {
			t.Helper()
			for _, m := range managers {
				if !m.running() {
					continue
				}
				err := p.ask(m, method, path, in)
				if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
					t.Errorf("%s asks %s for %s %s: %v, want %q", who, m.name, method, path, err, want)
				}
			}
		}
		alice := w.addUser("/skep/v1/users", map[string]any{"name": "alice", "role": "viewer"}, 48*time.Hour)
		w.sleep(time.Second)
		may(alice, "alice", "GET", "/services", nil, "")
		may(alice, "alice", "POST", "/services/create", service("x", 1),
			"user alice has the role viewer, but POST /services/create needs the role operator")
		may(alice, "alice", "GET", "/skep/v1/users", nil, "needs the role admin")
		anonymous.roots = alice.roots
		may(anonymous, "a client without a certificate", "GET", "/_ping", nil,
			"this address serves users of the swarm, and anonymous presented no user certificate")

		// Certificates from the nodes' CA and the users' CA are not interchangeable.
		manager := managers[0].steal("10.0.0.66")
		may(&apiUser{w: w, roots: alice.roots, cert: *manager.Certificate()}, "a manager's certificate", "GET", "/services", nil,
			"presented no user certificate")
		for _, m := range managers {
			if code := (&thief{w: w, creds: alice.asNode(manager.Current().Root)}).at(m, listNodes); code != codes.Unavailable {
				t.Errorf("the swarm's port of %s takes a user's certificate: %v", m.name, code)
			}
		}

		// A role change takes effect immediately, and closes the streams opened under the old role.
		streams := alice.follow(managers)
		if err := w.any("POST", "/skep/v1/users/alice", map[string]any{"role": "operator"}, nil); err != nil {
			t.Fatal(err)
		}
		streams.end("the role changed")
		if err := alice.ask(managers[2], "POST", "/services/create", service("x", 1)); err != nil {
			t.Errorf("alice as an operator: %v", err)
		}
		onHost := service("y", 1)
		onHost.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/", Target: "/host"}}
		may(alice, "alice as an operator", "POST", "/services/create", onHost,
			"user alice has the role operator, but a service with the bind mount of / needs the role admin")

		// A new certificate leaves the previous one valid, unless that was reported lost.
		second := w.addUser("/skep/v1/users/alice/renew", map[string]any{}, 100*time.Hour)
		w.sleep(time.Second)
		may(alice, "alice with the old file", "GET", "/services", nil, "")
		may(second, "alice with the new file", "GET", "/services", nil, "")
		streams = alice.follow(managers)
		third := w.addUser("/skep/v1/users/alice/renew", map[string]any{"revoke": true}, 2*time.Hour)
		streams.end("the certificate was revoked")
		may(alice, "alice with the old file", "GET", "/services", nil,
			"this certificate of user alice was withdrawn: ask an admin for a new file (skep user renew alice)")
		may(third, "alice with the third file", "GET", "/services", nil, "")

		// Users are authenticated even without a leader.
		managers[0].kill()
		managers[1].kill()
		w.sleep(10 * time.Second)
		may(third, "alice without a leader", "GET", "/containers/json", nil, "")
		may(alice, "alice with the old file without a leader", "GET", "/containers/json", nil, "was withdrawn")
		managers[0].start()
		managers[1].start()
		w.await("the managers are available again", time.Minute, w.nodesReady)
		may(third, "alice after a restart", "GET", "/services", nil, "")

		// The certificate expires by the managers' clocks, with a clearer error than TLS could give.
		for _, m := range managers {
			m.clock.off.Store(int64(3 * time.Hour))
		}
		may(third, "alice with a certificate that ended", "GET", "/services", nil, "the certificate of user alice expired on ")
		for _, m := range managers {
			m.clock.off.Store(0)
		}

		streams = third.follow(managers)
		if err := w.any("DELETE", "/skep/v1/users/alice", nil, nil); err != nil {
			t.Fatal(err)
		}
		streams.end("the user was removed")
		for _, m := range managers {
			if err := third.ask(m, "GET", "/_ping", nil); err == nil {
				t.Errorf("%s answers a user who was removed", m.name)
			}
		}
	})
}

// asNode returns a user's certificate in the place of a node's.
func (p *apiUser) asNode(root *pki.Root) *wire.Credentials {
	p.w.t.Helper()
	key, ok := p.cert.PrivateKey.(crypto.Signer)
	if !ok {
		p.w.t.Fatalf("a key that is a %T", p.cert.PrivateKey)
	}
	material, err := wire.NewMaterial(root, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.cert.Certificate[0]}), key)
	if err != nil {
		p.w.t.Fatal(err)
	}
	c := &wire.Credentials{Machine: wire.Machine{Network: p.w.net.Host("10.7.7.7")}}
	c.Set(material)
	return c
}

// streams are responses that continue until they are closed.
type streams struct {
	w     *world
	ended []chan error
}

// follow subscribes to the events of all managers.
func (p *apiUser) follow(managers []*machine) *streams {
	p.w.t.Helper()
	s := &streams{w: p.w}
	for _, m := range managers {
		resp, err := p.open(m, "GET", "/events", nil) //nolint:bodyclose // by who reads it, below
		if err != nil || resp.StatusCode != http.StatusOK {
			p.w.t.Fatal(m.name, resp, err)
		}
		ended := make(chan error, 1)
		go func() {
			defer resp.Body.Close()
			_, err := io.Copy(io.Discard, resp.Body)
			ended <- err
		}()
		s.ended = append(s.ended, ended)
	}
	p.w.sleep(time.Second)
	for _, c := range s.ended {
		select {
		case err := <-c:
			p.w.t.Fatalf("a stream of events ended by itself: %v", err)
		default:
		}
	}
	return s
}

// end waits until all streams have ended.
func (s *streams) end(why string) {
	s.w.t.Helper()
	late := time.After(3 * time.Second)
	for _, c := range s.ended {
		select {
		case <-c:
		case <-late:
			s.w.t.Fatal(errors.New("3 s after " + why + ", an event stream is still open"))
		}
	}
}
