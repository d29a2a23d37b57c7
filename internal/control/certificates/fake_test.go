package certificates

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/core/access/pki"
)

const (
	day = 24 * time.Hour
	// ahead is how far the authority's clock, the only correct one, is ahead of the test's.
	ahead = 30 * 365 * day
)

// fakeAuthority is an ACME server in memory. It fails the test if a client exceeds a limit of Let's Encrypt, or ignores
// Retry-After. It answers for accounts as Boulder does.
type fakeAuthority struct {
	t   *testing.T
	key *ecdsa.PrivateKey
	// validate returns why a challenge fails, or "".
	validate func(host, challenge, token string) string

	sync.Mutex
	lifetime time.Duration
	ari      bool
	down     bool
	// leavesPending makes a failed challenge stay pending, with an error.
	leavesPending bool
	// moved, if set, replaces the renewal window of the certificates that were issued before it.
	moved time.Time
	// limitedUntil refuses new orders, and hangs makes those for one host time out.
	limitedUntil time.Time
	hangs        string
	// intercept is called before and after each request. If it returns true, the connection breaks.
	intercept func() bool

	// accounts are by the last part of their URL. singleUse makes it accept each external account only once.
	accounts  []*fakeAccount
	singleUse bool
	// verifies makes it check signatures, which is slow.
	verifies bool
	requests int
	warned   map[string]bool
	orders   []*fakeOrder
	failed   map[string][]time.Time
}

// fakeAccount has a key in the form of a JWK. A lost one has none.
type fakeAccount struct {
	key, external string
	deactivated   bool
}

type fakeOrder struct {
	host, status, replaces string
	at                     time.Time
	problem                *acme.Problem
	challenge              string
	leaf                   *x509.Certificate
}

func newFakeAuthority(t *testing.T) *fakeAuthority {
	t.Helper()
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return &fakeAuthority{t: t, key: key, lifetime: 90 * day, ari: true, warned: map[string]bool{}, failed: map[string][]time.Time{}}
}

func trueTime() time.Time { return time.Now().Add(ahead) }

func (f *fakeAuthority) set(change func()) {
	f.Lock()
	defer f.Unlock()
	change()
}

// count returns the number of orders for a host, and of the certificates that they led to.
func (f *fakeAuthority) count(host string) (orders, issued int) {
	f.Lock()
	defer f.Unlock()
	for _, o := range f.orders {
		if o.host == host {
			orders++
			if o.leaf != nil {
				issued++
			}
		}
	}
	return orders, issued
}

func (f *fakeAuthority) RoundTrip(req *http.Request) (*http.Response, error) {
	var jws signed
	if req.Body != nil {
		_ = json.NewDecoder(req.Body).Decode(&jws)
	}
	payload := decode(jws.Payload)
	f.Lock()
	if f.hangs != "" && strings.Contains(string(payload), f.hangs) {
		f.Unlock()
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	defer f.Unlock()
	f.requests++
	if f.down || req.Context().Err() != nil || f.intercept != nil && f.intercept() {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	w.Header().Set("Date", trueTime().UTC().Format(http.TimeFormat))
	w.Header().Set("Replay-Nonce", "nonce")
	w.Header().Set("Content-Type", "application/json")
	base, path := "https://"+req.URL.Host, strings.Split(req.URL.Path+"//", "/")[1:]
	var body any
	if req.Method == http.MethodPost {
		body = f.serveAccount(w.Header(), base, path[0], jws)
	}
	if body == nil {
		body = f.serve(w.Header(), base, path, payload)
	}
	if p, ok := body.(acme.Problem); ok {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(p.Status)
	}
	if block, ok := body.(*pem.Block); ok {
		w.Header().Set("Content-Type", "application/pem-certificate-chain")
		_ = pem.Encode(w, block)
	} else if err := json.NewEncoder(w).Encode(body); err != nil {
		return nil, err
	}
	if f.intercept != nil && f.intercept() {
		return nil, errors.New("connection reset")
	}
	return w.Result(), nil
}

func (f *fakeAuthority) serve(header http.Header, base string, path []string, payload []byte) any {
	id, _ := strconv.Atoi(path[1])
	switch path[0] {
	case "directory":
		d := acme.Directory{
			NewNonce: base + "/nonce", NewAccount: base + "/register", KeyChange: base + "/key", NewOrder: base + "/new",
			Meta: &acme.DirectoryMeta{CAAIdentities: []string{"ca.example"}},
		}
		if f.ari {
			d.RenewalInfo = base + "/ari"
		}
		return d
	case "nonce":
		return nil
	case "ari":
		return f.window(header, path[1])
	case "new":
		if problem := f.newOrder(header, payload); problem != nil {
			return *problem
		}
		id = len(f.orders) - 1
		header.Set("Location", fmt.Sprint(base, "/order/", id))
	case "challenge":
		f.runChallenge(f.orders[id], path[2], fmt.Sprint("token", id))
		return acme.Challenge{}
	case "authz":
		return f.authorization(base, id)
	case "finalize":
		f.issue(f.orders[id], id, payload)
	case "certificate":
		return &pem.Block{Type: "CERTIFICATE", Bytes: f.orders[id].leaf.Raw}
	}
	return acme.Order{
		Status: f.orders[id].status, Authorizations: []string{fmt.Sprint(base, "/authz/", id)},
		Finalize: fmt.Sprint(base, "/finalize/", id), Certificate: fmt.Sprint(base, "/certificate/", id),
	}
}

func (f *fakeAuthority) newOrder(header http.Header, payload []byte) *acme.Problem {
	var req acme.Order
	_ = json.Unmarshal(payload, &req)
	host, now := req.Identifiers[0].Value, trueTime()
	if now.Before(f.limitedUntil) {
		if f.warned[host] {
			f.t.Errorf("%s was ordered %s before the end of Retry-After", host, f.limitedUntil.Sub(now))
		}
		f.warned[host] = true
		header.Set("Retry-After", f.limitedUntil.Add(time.Second).UTC().Format(http.TimeFormat))
		return &acme.Problem{Status: http.StatusTooManyRequests, Type: acme.ProblemTypeRateLimited, Detail: "too many certificates"}
	}
	recent, duplicates := 0, 0
	for _, o := range f.orders {
		if req.Replaces != "" && o.replaces == req.Replaces && o.status != acme.StatusInvalid {
			return &acme.Problem{Status: http.StatusConflict, Type: acme.ProblemTypeAlreadyReplaced}
		}
		if now.Sub(o.at) < 3*time.Hour {
			recent++
		}
		if o.host == host && o.leaf != nil && now.Sub(o.at) < 7*day {
			duplicates++
		}
	}
	if recent >= 300 || duplicates >= 5 && f.lifetime > 7*day {
		f.t.Errorf("order for %s after %d orders in 3 hours, and %d certificates for it in a week", host, recent, duplicates)
	}
	f.orders = append(f.orders, &fakeOrder{host: host, status: acme.StatusPending, replaces: req.Replaces, at: now})
	return nil
}

func (f *fakeAuthority) authorization(base string, id int) acme.Authorization {
	o := f.orders[id]
	a := acme.Authorization{Status: o.status, Identifier: acme.Identifier{Type: "dns", Value: strings.TrimPrefix(o.host, "*.")}}
	if o.status == acme.StatusReady {
		a.Status = acme.StatusValid
	}
	for _, kind := range []string{"dns-01", "tls-alpn-01", "http-01"} {
		c := acme.Challenge{Type: kind, URL: fmt.Sprint(base, "/challenge/", id, "/", kind), Token: fmt.Sprint("token", id)}
		if kind == o.challenge {
			c.Error = o.problem
		}
		if kind == "dns-01" || a.Identifier.Value == o.host {
			a.Challenges = append(a.Challenges, c)
		}
	}
	return a
}

func (f *fakeAuthority) runChallenge(o *fakeOrder, challenge, token string) {
	if o.status != acme.StatusPending {
		return
	}
	o.challenge, o.status = challenge, acme.StatusReady
	detail := f.validate(o.host, challenge, token)
	if detail == "" {
		delete(f.failed, o.host)
		return
	}
	o.status, o.problem = acme.StatusInvalid, &acme.Problem{Type: acme.ProblemTypeConnection, Detail: detail}
	if f.leavesPending {
		o.status = acme.StatusPending
	}
	failed := append(f.failed[o.host], trueTime())
	if n := len(failed); n > 4 && trueTime().Sub(failed[n-5]) < time.Hour || n >= 1152 {
		f.t.Errorf("%s has failed %d validations in a row, the last five since %s", o.host, n, failed[n-5])
	}
	f.failed[o.host] = failed
}

func (f *fakeAuthority) issue(o *fakeOrder, id int, payload []byte) {
	var req struct{ CSR string }
	_ = json.Unmarshal(payload, &req)
	der, _ := base64.RawURLEncoding.DecodeString(req.CSR)
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil || o.status != acme.StatusReady || !slices.Equal(csr.DNSNames, []string{o.host}) {
		f.t.Errorf("bad request to finalize the %s order of %s: %v", o.status, o.host, err)
		return
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(int64(id + 1)), DNSNames: csr.DNSNames, NotBefore: trueTime(), NotAfter: trueTime().Add(f.lifetime)}
	der, err = x509.CreateCertificate(rand.Reader, template, &x509.Certificate{SubjectKeyId: []byte{1}}, csr.PublicKey, f.key)
	if err == nil {
		o.leaf, err = x509.ParseCertificate(der)
	}
	o.status = acme.StatusValid
	if err != nil {
		f.t.Error(err)
	}
}

func (f *fakeAuthority) window(header http.Header, id string) any {
	for _, o := range slices.Backward(f.orders) {
		if o.leaf == nil {
			continue
		}
		if its, _ := acme.ARIUniqueIdentifier(o.leaf); its == id {
			var info acme.RenewalInfo
			lifetime := o.leaf.NotAfter.Sub(o.leaf.NotBefore)
			start := o.leaf.NotAfter.Add(-lifetime / 3)
			if o.at.Before(f.moved) {
				start = o.at.Add(-lifetime)
			}
			info.SuggestedWindow.Start, info.SuggestedWindow.End = start, start.Add(lifetime/45+3*time.Second)
			header.Set("Retry-After", "43200")
			return info
		}
	}
	return acme.Problem{Status: http.StatusNotFound, Type: acme.ProblemTypeMalformed}
}
