// Package follower is the leader's controller for services that follow the tag of their image. It runs the decider of
// core/image/autoupdate, asks the registries, and writes updates through admission control like those of users.
//
// The goroutine of Run owns all state of a term, which is rebuilt from the store. A swarm without such services has no
// timer.
package follower

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// longestSleep bounds a timer, which does not notice that the wall clock was set.
	longestSleep = time.Minute
	// registryTimeout bounds the requests for one image, and atOnce the images that are asked for at one time.
	registryTimeout = 30 * time.Second
	atOnce          = 4
	// batchRecords bounds the records in one transaction.
	batchRecords = 100
	// maxManifests bounds the images whose manifests are remembered.
	maxManifests = 2000
)

// Registry reads from image registries. It obeys their rate limits, and fails during one.
type Registry interface {
	// Digest returns the digest that a tag names, without fetching the manifest.
	Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error)
	// Manifests returns the digests in the index of an image, as autoupdate.Manifests. Registries count that as a pull.
	Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) (map[string][]string, error)
	// Signatures returns the unverified signatures of an image that is named with its digest.
	Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error)
}

// Config is what a Follower needs. Only Clock and Registerer may be nil.
type Config struct {
	State    replica.State
	Registry Registry
	// Clock is this manager's wall clock; nil means time.Now.
	Clock      func() time.Time
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Follower updates services while this manager leads.
type Follower struct {
	cfg    Config
	checks *prometheus.CounterVec
	// manifests are those of the images that were compared, by name with digest. Only Run uses them.
	manifests map[string]autoupdate.Manifests
}

// New returns a Follower and registers its metrics.
func New(cfg Config) *Follower {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	metrics := promauto.With(cfg.Registerer)
	return &Follower{cfg: cfg, manifests: map[string]autoupdate.Manifests{}, checks: metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "skep_follow_checks_total", Help: "The checks of services' image tags by this leader.",
	}, []string{"result"})}
}

// Run does the leader's work until ctx ends, or until it cannot write.
func (f *Follower) Run(ctx context.Context) error {
	cursor := f.cfg.State.Follow()
	ids := concerned(cursor.Snapshot())
	for {
		wake, err := f.pass(ctx, cursor.Snapshot(), ids)
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("follow image tags: %w", err)
		}
		if !await(ctx, cursor, ids, wake) {
			return nil
		}
	}
}

// concerned returns the IDs of the services that have the label or a record.
func concerned(s *store.Snapshot) map[string]bool {
	ids := map[string]bool{}
	for service := range s.Services() {
		if autoupdate.Follows(service.GetSpec()) {
			ids[service.GetId()] = true
		}
	}
	for r := range s.Below(model.FollowKind) {
		ids[strings.TrimPrefix(model.NameOf(r), model.FollowKind+"/")] = true
	}
	return ids
}

// await returns at wake, unless that is zero, or when a service with the label has changed. It adds such services to
// ids, and returns false when ctx ends.
func await(ctx context.Context, cursor *replica.Cursor, ids map[string]bool, wake time.Time) bool {
	var alarm <-chan time.Time
	if !wake.IsZero() {
		timer := time.NewTimer(time.Until(wake))
		defer timer.Stop()
		alarm = timer.C
	}
	for due := false; !due; {
		select {
		case <-ctx.Done():
			return false
		case <-alarm:
			due = true
		case <-cursor.Changed():
		}
		events, reset := cursor.Drain()
		if reset {
			maps.Copy(ids, concerned(cursor.Snapshot()))
			due = true
		}
		for _, e := range events {
			old, _ := e.Old.(*api.Service)
			service, _ := e.New.(*api.Service)
			isFollowed := autoupdate.Follows(old.GetSpec()) || autoupdate.Follows(service.GetSpec())
			isBusyChanged := autoupdate.Busy(old) != autoupdate.Busy(service)
			if isFollowed && (isBusyChanged || !proto.Equal(old.GetSpec(), service.GetSpec())) {
				ids[e.ID()], due = true, true
			}
		}
	}
	return true
}

// check is one service whose tag is due.
type check struct {
	service *api.Service
	record  *skepv1.FollowRecord
	answer  *answer
}

// question identifies a request that services share. auth is encoded as in a spec.
type question struct{ tag, auth string }

// answer is what a registry has said about a question.
type answer struct {
	auth   *registry.AuthConfig // the last that was tried
	digest string
	err    error
	// signatures are fetched when the first service needs them.
	signatures    []*skepv1.ImageSignature
	signaturesErr error
	fetched       bool
}

// pass checks the services that are due, and returns when to run again. It removes from ids those without the label.
func (f *Follower) pass(ctx context.Context, s *store.Snapshot, ids map[string]bool) (wake time.Time, err error) {
	now, clock := time.Now(), f.cfg.Clock().Round(0)
	records, answers := map[string]*skepv1.FollowRecord{}, map[question]*answer{}
	var checks []check
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		service := s.Service(id)
		plan := autoupdate.Decide(s, service, clock)
		records[id] = plan.Record
		if plan.Record == nil {
			delete(ids, id)
			continue
		}
		wake = model.Earlier(wake, now.Add(longestSleep))
		if !plan.Next.IsZero() {
			wake = model.Earlier(wake, now.Add(plan.Next.Sub(clock)))
		}
		if plan.Ask {
			task := logins.Given(s, &api.Task{Spec: service.GetSpec().GetTask(), ServiceAnnotations: service.GetSpec().GetAnnotations()})
			q := question{plan.Record.GetTag(), task.GetSpec().GetContainer().GetPullOptions().GetRegistryAuth()}
			if logins.Decode(q.auth) == nil {
				q.auth = ""
			}
			answers[q] = cmp.Or(answers[q], new(answer))
			checks = append(checks, check{service, plan.Record, answers[q]})
		}
	}
	f.ask(ctx, answers)
	for _, c := range checks {
		switch err := f.apply(ctx, s, c, clock); {
		case model.KindOf(err) == model.Conflict && err != nil:
			delete(records, c.service.GetId()) // it is checked again with its new spec
		case err != nil:
			return wake, err
		}
	}
	if len(checks) > 0 {
		wake = time.Now() // the next pass computes when these are due again
	}
	return wake, f.store(ctx, records)
}

// ask fills in the answers.
func (f *Follower) ask(ctx context.Context, answers map[question]*answer) {
	var group errgroup.Group
	group.SetLimit(atOnce)
	for q, a := range answers {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, registryTimeout)
			defer cancel()
			a.err = logins.Try(q.auth, func(auth string) (err error) {
				a.auth = logins.Decode(auth)
				a.digest, err = f.cfg.Registry.Digest(ctx, q.tag, a.auth)
				return err
			})
			return nil
		})
	}
	_ = group.Wait() // the errors are in the answers
}

// same reports whether a service would run the same on another image of its tag. It would not if the registry has deleted
// the one that it has.
func (f *Follower) same(ctx context.Context, s *store.Snapshot, c check, image string) (bool, error) {
	running := imagecopies.Digest(c.service.GetSpec().GetTask().GetContainer().GetImage())
	if running == "" {
		return false, nil
	}
	if len(f.manifests) >= maxManifests {
		clear(f.manifests)
	}
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	running = c.record.GetTag() + "@" + running
	for _, ref := range []string{image, running} {
		if _, known := f.manifests[ref]; !known {
			manifests, err := f.cfg.Registry.Manifests(ctx, ref, c.answer.auth)
			if err != nil && model.KindOf(err) != model.NotFound {
				return false, err
			}
			f.manifests[ref] = manifests
		}
		if len(f.manifests[ref]) == 0 {
			return false, nil
		}
	}
	return autoupdate.Same(s, c.service, f.manifests[running], f.manifests[image]), nil
}

// apply updates a service if its answer calls for that, and notes the outcome in its record. It fails if the service has
// changed meanwhile, or if the leader cannot write.
func (f *Follower) apply(ctx context.Context, s *store.Snapshot, c check, clock time.Time) error {
	a, name := c.answer, model.NameOf(c.service)
	image := autoupdate.Answer(s, c.service, c.record, clock, a.digest, a.err)
	result := "unchanged"
	if image != "" {
		if same, err := f.same(ctx, s, c, image); err != nil {
			image, c.record.Error = "", fmt.Sprintf("the registry did not return the index of %s: %.500s", c.record.GetTag(), err)
		} else if same {
			image = ""
		}
	}
	if image != "" {
		if len(signatures.Required(s, name, image)) > 0 && !a.fetched {
			ask, cancel := context.WithTimeout(ctx, registryTimeout)
			a.signatures, a.signaturesErr = f.cfg.Registry.Signatures(ask, image, a.auth)
			a.fetched = true
			cancel()
		}
		switch err := f.update(ctx, c, image); {
		case err == nil:
			result = "updated"
			f.cfg.Log.Info("service follows its tag", slog.String("service_id", c.service.GetId()), slog.String("service", name),
				slog.String("image", image))
		case ctx.Err() != nil || model.KindOf(err) == model.Unavailable || model.KindOf(err) == model.Conflict:
			return err
		case a.signaturesErr != nil:
			c.record.Error = fmt.Sprintf("the update was refused: %v. The registry returned no signatures: %.500s", err, a.signaturesErr)
		default:
			c.record.Error = "the update was refused: " + strings.TrimPrefix(err.Error(), "service "+name+": ")
		}
	}
	if c.record.GetError() != "" {
		result = "failed"
	}
	f.checks.WithLabelValues(result).Inc()
	return ctx.Err()
}

// update gives a service a new image, as an ordinary update.
func (f *Follower) update(ctx context.Context, c check, image string) error {
	ctx = wire.WithPrincipal(ctx, &skepv1.Person{Who: autoupdate.Author, Role: users.Admin.String()})
	return txn.New(f.cfg.State).Update(ctx, func(tx *store.Tx) error {
		service := model.Clone(tx.Snapshot().Service(c.service.GetId()))
		if service == nil || !proto.Equal(service.GetSpecVersion(), c.service.GetSpecVersion()) || autoupdate.Busy(service) {
			return model.Errorf(model.Conflict, "service %s has changed", model.NameOf(c.service))
		}
		if len(c.answer.signatures) > 0 {
			found := &skepv1.ImageSignatures{Digest: c.answer.digest, Signatures: c.answer.signatures}
			if err := signatures.Keep(tx, rand.Reader, found); err != nil {
				return err
			}
		}
		spec := model.Clone(service.GetSpec())
		spec.GetTask().GetContainer().Image = image
		if err := versions.ReplaceSpec(tx, service, versions.Write{Spec: spec}); err != nil {
			return err
		}
		return tx.Update(service)
	})
}

// store writes the records that have changed. A nil record is removed.
func (f *Follower) store(ctx context.Context, records map[string]*skepv1.FollowRecord) error {
	s := f.cfg.State.View()
	maps.DeleteFunc(records, func(id string, r *skepv1.FollowRecord) bool { return proto.Equal(r, autoupdate.Records().Get(s, id)) })
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(records)), batchRecords) {
		_, err := f.cfg.State.Update(ctx, func(tx *store.Tx) (err error) {
			for _, id := range ids {
				if records[id] != nil {
					err = cmp.Or(err, autoupdate.Records().Put(tx, rand.Reader, id, records[id]))
				} else if r := autoupdate.Records().Resource(tx.Snapshot(), id); r != nil {
					err = cmp.Or(err, tx.Remove(model.Resources, r.GetId()))
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
