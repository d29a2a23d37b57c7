package signatures

import (
	"cmp"
	"encoding/base64"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// unused is how long signatures are kept if no service uses their image. They are stored before the service is.
const unused = time.Hour

// taskLabel is added to a task sent to its node. It holds the rule and signatures for verifying the image.
const taskLabel = "skep.trust"

func signatureRecords() store.Collection[*skepv1.ImageSignatures] {
	return store.Collection[*skepv1.ImageSignatures]{
		Kind:        model.SignaturesKind,
		Description: "signatures of the images that services use",
	}
}

func rulesSetting() store.Setting[*skepv1.TrustRules] {
	return store.Setting[*skepv1.TrustRules]{
		Kind:        model.TrustKind,
		Description: "which images need a signature, set by skep trust",
	}
}

// Rules returns the rules that are enforced in the whole swarm, sorted by pattern.
func Rules(s *store.Snapshot) []*skepv1.TrustRule {
	return rulesSetting().Get(s).GetRules()
}

// All returns Rules, followed by the rules of teams and stacks and those that only warn.
func All(s *store.Snapshot) []*skepv1.TrustRule {
	return slices.Concat(Rules(s), s.Policy().GetTrust())
}

// Required returns the rules that require a signature for a service's image, enforced or not.
func Required(s *store.Snapshot, service, image string) []*skepv1.TrustRule {
	list := Matching(All(s), image)
	if len(list) == 0 {
		return nil
	}
	owners := teams.Of(s)
	return slices.DeleteFunc(list, func(r *skepv1.TrustRule) bool { return !owners.Restricts(r.GetTeam(), r.GetStack(), service) })
}

// SetRules stores the rules that Rules returns. Ids are taken from random.
func SetRules(tx *store.Tx, random io.Reader, rules []*skepv1.TrustRule) error {
	rules = slices.SortedFunc(slices.Values(rules), func(a, b *skepv1.TrustRule) int { return cmp.Compare(a.GetImages(), b.GetImages()) })
	return rulesSetting().Put(tx, random, &skepv1.TrustRules{Rules: rules})
}

func recordName(digest string) string { return model.SignaturesKind + "/" + digest }

// Known returns the stored signatures of an image, or nil if there are none.
func Known(s *store.Snapshot, digest string) *skepv1.ImageSignatures {
	return signatureRecords().Get(s.Whole(), digest)
}

// Keep merges the signatures in found that refer to its image with the stored ones. When it adds an image, it also
// deletes the signatures of unused images that are more than an hour old. IDs are taken from random.
func Keep(tx *store.Tx, random io.Reader, found *skepv1.ImageSignatures) error {
	known := Known(tx.Snapshot(), found.GetDigest())
	list := Merge(All(tx.Snapshot()), found, known)
	if slices.EqualFunc(list, known.GetSignatures(), func(a, b *skepv1.ImageSignature) bool { return proto.Equal(a, b) }) {
		return nil
	}
	if signatureRecords().Resource(tx.Snapshot().Whole(), found.GetDigest()) == nil {
		if err := sweep(tx); err != nil {
			return err
		}
	}
	return signatureRecords().Put(tx, random, found.GetDigest(), &skepv1.ImageSignatures{Digest: found.GetDigest(), Signatures: list})
}

// KeepAll calls Keep for several images.
func KeepAll(tx *store.Tx, random io.Reader, found []*skepv1.ImageSignatures) error {
	for _, f := range found {
		if err := Keep(tx, random, f); err != nil {
			return err
		}
	}
	return nil
}

// Merge returns the signatures of an image to store, at most MostSignatures. Those made by the rules' keys come
// first, because any user with push access to the repository can add any number of others.
func Merge(rules []*skepv1.TrustRule, found, known *skepv1.ImageSignatures) []*skepv1.ImageSignature {
	var keys []*skepv1.TrustedKey
	for _, r := range rules {
		keys = append(keys, r.GetKeys()...)
	}
	var trusted, others []*skepv1.ImageSignature
	for _, s := range slices.Concat(known.GetSignatures(), found.GetSignatures()) {
		same := func(o *skepv1.ImageSignature) bool { return proto.Equal(o, s) }
		switch {
		case !About(s, found.GetDigest()) || slices.ContainsFunc(trusted, same) || slices.ContainsFunc(others, same):
		case SignedBy(keys, found.GetDigest(), []*skepv1.ImageSignature{s}) != nil:
			trusted = append(trusted, s)
		default:
			others = append(others, s)
		}
	}
	all := append(trusted, others...)
	return all[:min(len(all), MostSignatures)]
}

// sweep deletes old signatures of images that no service uses or can be rolled back to.
func sweep(tx *store.Tx) error {
	s := tx.Snapshot().Whole()
	var old []*api.Resource
	for r := range s.Below(model.SignaturesKind) {
		if r.GetKind() == model.SignaturesKind && r.GetMeta().GetUpdatedAt().AsTime().Before(tx.Now().Add(-unused)) {
			old = append(old, r)
		}
	}
	if len(old) == 0 {
		return nil
	}
	used := map[string]bool{}
	use := func(spec *api.ServiceSpec) {
		for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
			used[recordName(imagecopies.Digest(image))] = true
		}
	}
	for service := range s.Services() {
		use(service.GetSpec())
		use(service.GetPreviousSpec())
	}
	for revision := range history.All(s) {
		use(revision.Spec)
	}
	for _, image := range deployments.Images(s) {
		used[recordName(imagecopies.Digest(image))] = true
	}
	for _, r := range old {
		if !used[r.GetAnnotations().GetName()] {
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Refuses returns the reason why the swarm rejects a service's image reference with a digest, or "" if it is allowed.
func Refuses(s *store.Snapshot, service, image string) string {
	return violation(s, service, image, false)
}

// Warns is Refuses for the rules that only warn.
func Warns(s *store.Snapshot, service, image string) string {
	return violation(s, service, image, true)
}

func violation(s *store.Snapshot, service, image string, warn bool) string {
	for _, rule := range Required(s, service, image) {
		if rule.GetWarn() != warn {
			continue
		}
		if why := Refusal(rule, image, Known(s, imagecopies.Digest(image)).GetSignatures()); why != "" {
			return why
		}
	}
	return ""
}

// Concerns reports whether an event may change the result of Refuses.
func Concerns(e model.Event) bool {
	for _, o := range []model.Object{e.Old, e.New} {
		if r, ok := o.(*api.Resource); ok && (r.GetKind() == model.TrustKind || r.GetKind() == model.SignaturesKind) {
			return true
		}
	}
	return teams.Concerns(e)
}

// Given returns the task to send to its node, with the rule and signatures added if its image must be signed.
// It does not modify t.
func Given(s *store.Snapshot, t *api.Task) *api.Task {
	image := t.GetSpec().GetContainer().GetImage()
	if image == "" || t.GetStatus().GetState() >= api.TaskState_READY {
		return t
	}
	rules := slices.DeleteFunc(Required(s, t.GetServiceAnnotations().GetName(), image), (*skepv1.TrustRule).GetWarn)
	if len(rules) == 0 {
		return t
	}
	// The scheduler has checked all rules. One is enough for the node to tie the image to its digest.
	data, err := proto.Marshal(&skepv1.TaskTrust{Rule: rules[0], Known: Known(s, imagecopies.Digest(image))})
	if err != nil {
		return t // unreachable: these messages always marshal
	}
	t = model.Clone(t)
	if t.GetAnnotations() == nil {
		t.Annotations = new(api.Annotations)
	}
	if t.GetAnnotations().GetLabels() == nil {
		t.Annotations.Labels = map[string]string{}
	}
	t.Annotations.Labels[taskLabel] = base64.StdEncoding.EncodeToString(data)
	return t
}

// Check verifies a task's image on its node. It returns the digest that the image must have ("" for any), or an
// error if the image must not run.
func Check(t *api.Task) (digest string, err error) {
	text := t.GetAnnotations().GetLabels()[taskLabel]
	if text == "" {
		return "", nil
	}
	given := new(skepv1.TaskTrust)
	data, err := base64.StdEncoding.DecodeString(text)
	if err == nil {
		err = proto.Unmarshal(data, given)
	}
	if err != nil {
		return "", model.Wrap(model.Invalid, err, "read the signatures of the task's image")
	}
	image := t.GetSpec().GetContainer().GetImage()
	if why := Refusal(given.GetRule(), image, given.GetKnown().GetSignatures()); why != "" {
		return "", model.Errorf(model.Precondition, "%s", why)
	}
	return imagecopies.Digest(image), nil
}
