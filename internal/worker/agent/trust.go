package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// trustTimeout is the timeout for fetching the rules from a manager. After a failure the cached rules apply and
	// no request is made for trustPause, so that docker run stays fast while the swarm has no leader.
	trustTimeout = 2 * time.Second
	trustPause   = 10 * time.Second
	// signatureTimeout is the timeout for fetching signatures from a registry.
	signatureTimeout = 15 * time.Second
	// maxCachedSignatures is the maximum number of images whose signatures a node caches.
	maxCachedSignatures = 256
	trustFile           = "trust"
)

// Trust verifies the images of standalone containers against the swarm's trust rules, and caches the swarm's
// admission rules for services. It outlives swarm membership; an Agent binds itself to it while it runs.
type Trust struct {
	mu    sync.Mutex
	agent *Agent // nil while the node is in no swarm
	// last is the cache; nil until it is loaded. unsaved is set while the file on disk is older.
	last    *skepv1.RememberedTrust
	unsaved bool
	// silent is the time until which requests to managers are suspended.
	silent time.Time
}

// bind sets the agent through which rules are fetched; nil unbinds it.
func (t *Trust) bind(a *Agent) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.agent, t.last, t.silent = a, nil, time.Time{}
}

// Check returns the digest that an image must have on this node, "" if any is allowed, or an error if the image must
// not run. image is a reference or an ID.
func (t *Trust) Check(ctx context.Context, image string) (digest string, err error) {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return "", nil
	}
	rules, _ := t.ask(ctx, a, "")
	if len(rules) == 0 {
		return "", nil
	}
	here, _, err := a.cfg.Engine.LocalImage(ctx, image)
	if err != nil {
		return "", nil //nolint:nilerr // the runtime reports it with Docker's message
	}
	names, err := a.namesOf(ctx, image)
	if err != nil {
		return "", err
	}
	own := here.Descriptor.Digest.String()
	for _, name := range names {
		rule := signatures.RuleFor(rules, name)
		if rule == nil {
			continue
		}
		digest = cmp.Or(here.Descriptor.Annotations[runtime.IndexAnnotation], own)
		pinned, _, _ := strings.Cut(name, "@")
		if err := t.check(ctx, a, rule, pinned+"@"+digest); err != nil {
			if digest == own || t.check(ctx, a, rule, pinned+"@"+own) != nil { // a platform manifest may be signed on its own
				return "", err
			}
			digest = own
		}
	}
	return digest, nil
}

// Pin returns a reference to a plugin in a registry with its digest if a rule requires a signature, and otherwise as it
// is. It returns an error if the signature is missing.
func (t *Trust) Pin(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error) {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return ref, nil
	}
	rules, _ := t.ask(ctx, a, "")
	rule := signatures.RuleFor(rules, ref)
	if rule == nil {
		return ref, nil
	}
	digest, err := a.cfg.Engine.Digest(ctx, ref, auth)
	if err != nil {
		return "", err
	}
	name, _, _ := strings.Cut(ref, "@")
	_, _ = t.fetch(ctx, a, name+"@"+digest, auth) // with the credentials; check reports what is missing
	return name + "@" + digest, t.check(ctx, a, rule, name+"@"+digest)
}

// Admission returns the swarm's admission rules for services as last fetched, or nil if there are none.
func (t *Trust) Admission() *skepv1.AdmissionRules {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return nil
	}
	return t.change(a, nil).GetAdmission()
}

// namesOf returns the names to match against rules: the requested reference or, for an image requested by ID, all of
// its names.
func (a *Agent) namesOf(ctx context.Context, image string) ([]string, error) {
	found, err := a.cfg.Engine.InspectImage(ctx, image)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(found.RepoTags, found.RepoDigests)
	if named, err := reference.ParseDockerRef(image); len(all) == 0 || err == nil && slices.Contains(all, reference.FamiliarString(named)) {
		return []string{image}, nil
	}
	return all, nil
}

// check looks for a signature that satisfies rule, from the managers, the local cache and then the registry.
func (t *Trust) check(ctx context.Context, a *Agent, rule *skepv1.TrustRule, image string) error {
	digest := image[strings.LastIndexByte(image, '@')+1:]
	_, known := t.ask(ctx, a, digest)
	if signatures.Refusal(rule, image, known) == "" {
		return nil
	}
	found, err := t.fetch(ctx, a, image, nil)
	why := signatures.Refusal(rule, image, slices.Concat(known, found))
	switch {
	case why == "":
		return nil
	case err != nil:
		return model.Errorf(model.Denied, "%s. This node cannot fetch signatures from the registry: %v. If it requires a login, "+
			"run `docker pull` first, which fetches them", why, err)
	}
	return model.Errorf(model.Denied, "%s", why)
}

// Learn caches the signatures of an image that was just pulled, using the registry credentials that are available
// only during the pull. If that fails, Check later reports what is missing.
func (t *Trust) Learn(ctx context.Context, image string, auth *registry.AuthConfig) {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil {
		return
	}
	rules, _ := t.ask(ctx, a, "")
	if signatures.RuleFor(rules, image) == nil {
		return
	}
	here, _, err := a.cfg.Engine.LocalImage(ctx, image)
	if err != nil {
		return
	}
	name, _, _ := strings.Cut(image, "@")
	if _, err := t.fetch(ctx, a, name+"@"+here.Descriptor.Digest.String(), auth); err != nil {
		a.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "cannot fetch the signatures of an image that requires one", slog.String("image", image),
			slog.Any("error", err))
	}
}

// fetch fetches an image's signatures from the registry and caches them.
func (t *Trust) fetch(ctx context.Context, a *Agent, image string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	ctx, cancel := context.WithTimeout(ctx, signatureTimeout)
	defer cancel()
	found, err := a.cfg.Engine.Signatures(ctx, image, auth)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	digest := image[strings.LastIndexByte(image, '@')+1:]
	t.change(a, func(last *skepv1.RememberedTrust) {
		of := &skepv1.ImageSignatures{Digest: digest, Signatures: found}
		of.Signatures = signatures.Merge(last.GetRules(), of, nil)
		last.Known = slices.DeleteFunc(last.GetKnown(), func(k *skepv1.ImageSignatures) bool { return k.GetDigest() == digest })
		last.Known = append(last.GetKnown(), of)
		last.Known = last.GetKnown()[max(0, len(last.GetKnown())-maxCachedSignatures):]
	})
	return found, nil
}

// ask returns the rules and an image's known signatures. It queries a manager and falls back to the local cache.
func (t *Trust) ask(ctx context.Context, a *Agent, digest string) ([]*skepv1.TrustRule, []*skepv1.ImageSignature) {
	a.mu.Lock()
	conn := a.conn
	a.mu.Unlock()
	t.mu.Lock()
	if time.Now().Before(t.silent) {
		conn = nil
	}
	t.mu.Unlock()
	var answer *skepv1.AskTrustResponse
	err := errors.New("no manager can be reached")
	if conn != nil {
		ctx, cancel := context.WithTimeout(ctx, trustTimeout)
		defer cancel()
		answer, err = skepv1.NewTrustClient(conn).AskTrust(ctx, &skepv1.AskTrustRequest{Digest: digest})
		if status.Code(err) == codes.Unimplemented { // managers without trust rules
			answer, err = new(skepv1.AskTrustResponse), nil
		}
		if err != nil {
			t.mu.Lock()
			t.silent = time.Now().Add(trustPause)
			t.mu.Unlock()
		}
	}
	if err == nil {
		t.change(a, func(last *skepv1.RememberedTrust) {
			last.Rules, last.Admission = answer.GetRules(), answer.GetAdmission()
		})
	}
	last := t.change(a, nil)
	known := answer.GetKnown().GetSignatures()
	for _, k := range last.GetKnown() {
		if digest != "" && k.GetDigest() == digest {
			known = slices.Concat(known, k.GetSignatures())
		}
	}
	return last.GetRules(), known
}

// change applies edit, if not nil, to the cache and returns the result. An unreadable cache file is treated as
// empty, and a failed write is retried with the next edit, even one that changes nothing.
func (t *Trust) change(a *Agent, edit func(*skepv1.RememberedTrust)) *skepv1.RememberedTrust {
	t.mu.Lock()
	defer t.mu.Unlock()
	path := filepath.Join(a.cfg.Dir, trustFile)
	if t.last == nil {
		t.last = new(skepv1.RememberedTrust)
		data, err := os.ReadFile(path)
		if err == nil {
			err = proto.Unmarshal(data, t.last)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			a.cfg.Log.Warn("cannot read the cached trust rules; they will be fetched from a manager", slog.Any("error", err))
			t.last = new(skepv1.RememberedTrust)
		}
	}
	if edit == nil {
		return t.last
	}
	next := proto.CloneOf(t.last)
	edit(next)
	if len(next.GetRules()) == 0 {
		next.Known = nil
	}
	if !t.unsaved && proto.Equal(next, t.last) {
		return t.last
	}
	data, err := proto.Marshal(next)
	if err == nil {
		err = atomicfile.Write(path, data, 0o600)
	}
	if err != nil {
		a.cfg.Log.Warn("cannot write the cached trust rules", slog.Any("error", err))
	}
	t.last, t.unsaved = next, err != nil
	return next
}
