package follower

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

const tag = "registry.example/web:stable"

func digest(n int) string { return fmt.Sprintf("sha256:%064x", n) }

// swarm is a state with a follower and its registry.
type swarm struct {
	t     *testing.T
	state *replica.Memory

	mu         sync.Mutex
	digest     string
	err        error
	signatures []*skepv1.ImageSignature
	asked      map[string]int // by user
	// denied is a user whose credentials have expired, and indexes are the manifests of the images that have some.
	denied  string
	indexes map[string]map[string][]string
}

func (w *swarm) Manifests(_ context.Context, ref string, _ *registry.AuthConfig) (map[string][]string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.indexes != nil {
		w.asked["manifests"]++
	}
	return w.indexes[strings.TrimPrefix(ref, tag+"@")], nil
}

func (w *swarm) Digest(_ context.Context, _ string, auth *registry.AuthConfig) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if auth == nil {
		auth = new(registry.AuthConfig)
	}
	w.asked[auth.Username]++
	if w.denied != "" && auth.Username == w.denied {
		return "", model.Errorf(model.Denied, "the token has expired")
	}
	return w.digest, w.err
}

func (w *swarm) Signatures(context.Context, string, *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.signatures, nil
}

// hour changes the registry, and lets one check pass.
func (w *swarm) hour(change func()) {
	w.mu.Lock()
	w.asked = map[string]int{}
	change()
	w.mu.Unlock()
	time.Sleep(time.Hour)
	synctest.Wait()
}

func (w *swarm) write(fn func(*store.Tx) error) {
	w.t.Helper()
	if _, err := w.state.Update(w.t.Context(), fn); err != nil {
		w.t.Fatal(err)
	}
}

// want checks the digest of a service, and the text of its problem.
func (w *swarm) want(name string, n int, problem string) {
	w.t.Helper()
	s := w.state.View()
	if got := s.Service(name).GetSpec().GetTask().GetContainer().GetImage(); got != tag+"@"+digest(n) {
		w.t.Errorf("service %s has the image %s, want number %d", name, got, n)
	}
	var got string
	for _, p := range health.Evaluate(health.Input{State: s}, time.Now()).GetDetails() {
		if p.GetCode() == "follow-failed" {
			got += p.GetText()
		}
	}
	if !strings.Contains(got, problem) || problem == "" && got != "" {
		w.t.Errorf("the problem is %q, want %q", got, problem)
	}
}

func newSwarm(t *testing.T, names ...string) *swarm {
	t.Helper()
	w := &swarm{t: t, state: fixture.NewState(t, fixture.Cluster()), digest: digest(1)}
	go func() {
		if err := New(Config{State: w.state, Registry: w, Log: slog.New(slog.DiscardHandler)}).Run(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	for _, name := range names {
		time.Sleep(7 * time.Second)
		w.write(func(tx *store.Tx) error {
			return tx.Create(fixture.Service(name, name, fixture.WithLabel(workload.FollowLabel, "@every 1h"),
				fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = tag + "@" + digest(1) })))
		})
	}
	return w
}

func TestOneRequestForEachImageAndLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := []string{"blog_web"}
		for i := range 50 {
			names = append(names, fmt.Sprint("shop_web", i))
		}
		w := newSwarm(t, names...)
		w.write(func(tx *store.Tx) error {
			return logins.Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "registry.example", Username: "bert", Password: "p", Stack: "blog"})
		})
		w.hour(func() { w.digest = digest(2) })
		if got := fmt.Sprint(w.asked); got != "map[:1 bert:1]" {
			t.Errorf("requests by user: %s", got)
		}
		for _, name := range names {
			w.want(name, 2, "")
		}
		if who := history.Of(w.state.View(), "blog_web")[0].Who; who != autoupdate.Author {
			t.Errorf("the revision is by %q", who)
		}
		w.write(func(tx *store.Tx) error { return tx.Remove(model.Services, "blog_web") })
		if synctest.Wait(); autoupdate.Records().Get(w.state.View(), "blog_web") != nil {
			t.Error("the record of a removed service is kept")
		}
	})
}

func TestErrorsChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, "web")
		w.hour(func() { w.digest, w.err = digest(2), errors.New("toomanyrequests") })
		w.want("web", 1, "toomanyrequests")
		if w.asked[""] != 1 {
			t.Errorf("%d requests in an hour", w.asked[""])
		}
		w.hour(func() { w.err = nil })
		w.want("web", 2, "")
	})
}

func TestSignaturesAreRequired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		must(err)
		der, err := x509.MarshalPKIXPublicKey(key.Public())
		must(err)
		keys, err := signatures.ParseKeys("ci", pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
		must(err)
		payload := fmt.Appendf(nil, `{"critical":{"type":"cosign container image signature","image":{"docker-manifest-digest":%q}}}`, digest(2))
		sum := sha256.Sum256(payload)
		signed, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
		must(err)
		signature, err := signatures.ParseSimple(payload, base64.StdEncoding.EncodeToString(signed))
		must(err)

		w := newSwarm(t, "web")
		w.write(func(tx *store.Tx) error {
			return signatures.SetRules(tx, rand.Reader, []*skepv1.TrustRule{{Images: "registry.example/web", Keys: keys}})
		})
		w.hour(func() { w.digest = digest(2) })
		w.want("web", 1, "the update was refused")
		w.hour(func() { w.signatures = []*skepv1.ImageSignature{signature} })
		w.want("web", 2, "")
	})
}

func TestOnlyRunningPlatformsCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, "web")
		run := func(architecture string) {
			w.write(func(tx *store.Tx) error {
				n, task := fixture.Node(architecture, api.NodeRole_WORKER, api.NodeStatus_READY), fixture.Task(architecture, "web", 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
				n.Description.Platform, task.NodeId = &api.Platform{Os: "linux", Architecture: architecture}, architecture
				return errors.Join(tx.Create(n), tx.Create(task))
			})
		}
		index := func(amd64, arm64 string) map[string][]string {
			return map[string][]string{"linux/amd64": {amd64}, "linux/arm64": {arm64}}
		}
		run("x86_64")
		w.hour(func() {
			w.digest, w.indexes = digest(2), map[string]map[string][]string{digest(1): index("a", "b"), digest(2): index("a", "c"), digest(3): index("d", "c")}
		})
		w.want("web", 1, "")
		if w.hour(func() {}); w.asked["manifests"] != 0 {
			t.Error("the manifests are requested at every check")
		}
		run("aarch64")
		w.hour(func() {})
		w.want("web", 2, "")
		w.hour(func() { w.digest = digest(3) })
		w.want("web", 3, "")
	})
}

func TestExpiredCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, "shop_web")
		login := func(stack string) {
			w.write(func(tx *store.Tx) error {
				return logins.Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "registry.example", Username: stack, Password: "p", Stack: stack})
			})
		}
		w.write(func(tx *store.Tx) error {
			service := model.Clone(tx.Snapshot().Service("shop_web"))
			service.GetSpec().GetTask().GetContainer().PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: "eyJ1c2VybmFtZSI6Im93biJ9"}
			return tx.Update(service)
		})
		login("blog")
		w.hour(func() { w.digest, w.denied = digest(2), "own" })
		w.want("shop_web", 1, "the token has expired")
		login("shop")
		w.hour(func() {})
		w.want("shop_web", 2, "")
	})
}
