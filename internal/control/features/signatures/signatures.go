package signatures

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages the rules for which images need a signature, and the signatures themselves. It
// implements skepv1.TrustServer.
type Server struct {
	skepv1.UnimplementedTrustServer

	editor policyedit.Editor
}

// New returns a Server that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{editor: policyedit.New(all, random)}
}

// ListTrust returns the rules and the services that they reject.
func (o *Server) ListTrust(ctx context.Context, _ *skepv1.ListTrustRequest) (*skepv1.ListTrustResponse, error) {
	s, err := o.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	visibility, err := scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := trustList(s, s.Services())
	resp.Rules = slices.DeleteFunc(resp.GetRules(), func(r *skepv1.TrustInfo) bool {
		return !visibility.SeesRule(s, r.GetTeam(), r.GetStack())
	})
	return resp, nil
}

// ChangeTrust changes the rule for one pattern.
func (o *Server) ChangeTrust(ctx context.Context, req *skepv1.ChangeTrustRequest) (*skepv1.ListTrustResponse, error) {
	pattern, err := signatures.Pattern(req.GetImages())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if req.GetChange() == skepv1.ChangeTrustRequest_ADD && len(req.GetKeys()) == 0 {
		return nil, wire.ToStatus(model.Invalidf("a rule needs at least one public key"))
	}
	result, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(_ *store.Snapshot, p *skepv1.SwarmPolicy) (err error) {
			p.Trust, err = changedRules(p.GetTrust(), pattern, req)
			return err
		},
		Then: func(tx *store.Tx) error { return signatures.KeepAll(tx, o.editor.Random, req.GetFound()) },
	})
	if err != nil {
		return nil, err
	}
	return trustList(result.After, result.After.Services()), nil
}

// changedRules returns the rules after changing the one for a pattern. It does not modify its input.
func changedRules(rules []*skepv1.TrustRule, pattern string, req *skepv1.ChangeTrustRequest) ([]*skepv1.TrustRule, error) {
	at := slices.IndexFunc(rules, func(r *skepv1.TrustRule) bool { return r.GetImages() == pattern && policyedit.SameScope(r, req) })
	rules = slices.Clone(rules)
	if at >= 0 && req.GetWarn() && !rules[at].GetWarn() {
		return nil, model.Errorf(model.Precondition,
			"the rule for %s is enforced: to make it only warn, remove it first (skep trust rm)", pattern)
	}
	if at < 0 {
		if req.GetChange() == skepv1.ChangeTrustRequest_REMOVE {
			return nil, model.Errorf(model.NotFound, "there is no rule for %s: skep trust ls lists them", pattern)
		}
		at, rules = len(rules), append(rules, new(skepv1.TrustRule))
	}
	r := &skepv1.TrustRule{Images: pattern, Team: req.GetTeam(), Stack: req.GetStack(), Warn: req.GetWarn()}
	switch req.GetChange() {
	case skepv1.ChangeTrustRequest_EXEMPT:
	case skepv1.ChangeTrustRequest_REMOVE:
		if len(req.GetKeys()) == 0 {
			return slices.Delete(rules, at, at+1), nil
		}
		r.Keys, r.Warn = slices.Clone(rules[at].GetKeys()), rules[at].GetWarn()
		for _, k := range req.GetKeys() {
			before := len(r.GetKeys())
			r.Keys = slices.DeleteFunc(r.GetKeys(), func(has *skepv1.TrustedKey) bool { return sameKey(has, k) })
			if len(r.GetKeys()) == before {
				return nil, model.Errorf(model.NotFound, "the rule for %s has no key %s: skep trust ls lists its keys", pattern, k.GetName())
			}
		}
		if len(r.GetKeys()) == 0 { // a rule without keys would silently allow all images
			return nil, model.Errorf(model.Precondition,
				"this is the last key of the rule for %s: add another one first, or remove the rule with `skep trust rm '%s'`", pattern, pattern)
		}
	default:
		r.Keys = slices.Clone(rules[at].GetKeys())
		for _, k := range req.GetKeys() {
			r.Keys = slices.DeleteFunc(r.GetKeys(), func(has *skepv1.TrustedKey) bool { return slices.Equal(has.GetDer(), k.GetDer()) })
			r.Keys = append(r.GetKeys(), k)
		}
	}
	rules[at] = r
	return rules, nil
}

// sameKey reports whether meant identifies the key has: by its DER encoding, its name, or a prefix of its
// fingerprint.
func sameKey(has, meant *skepv1.TrustedKey) bool {
	if len(meant.GetDer()) > 0 {
		return slices.Equal(has.GetDer(), meant.GetDer())
	}
	const enough = 6
	isFingerprint := len(meant.GetName()) >= enough && strings.HasPrefix(signatures.Fingerprint(has), meant.GetName())
	return has.GetName() == meant.GetName() || isFingerprint
}

// KeepSignatures stores signatures of an image. A manager fetched them on behalf of a user who may not write
// such records, so the write bypasses the user's scope.
func (o *Server) KeepSignatures(ctx context.Context, req *skepv1.KeepSignaturesRequest) (*skepv1.KeepSignaturesResponse, error) {
	_, err := o.editor.State.Unscoped().Update(ctx, func(tx *store.Tx) error {
		return signatures.Keep(tx, o.editor.Random, req.GetFound())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.KeepSignaturesResponse), nil
}

// AskTrust returns to a node the rules and the known signatures of one image.
func (o *Server) AskTrust(_ context.Context, req *skepv1.AskTrustRequest) (*skepv1.AskTrustResponse, error) {
	s := o.editor.State.Unscoped().View()
	resp := &skepv1.AskTrustResponse{Rules: signatures.Rules(s), Known: signatures.Known(s, req.GetDigest()), Admission: s.Admission()}
	if req.GetService() != "" {
		resp.Required = signatures.Required(s, req.GetService(), req.GetImage())
	}
	return resp, nil
}

func trustList(s *store.Snapshot, services iter.Seq[*api.Service]) *skepv1.ListTrustResponse {
	resp := new(skepv1.ListTrustResponse)
	for _, r := range signatures.All(s) {
		resp.Rules = append(resp.Rules, signatures.Info(r))
	}
	for service := range services {
		name, image := service.GetSpec().GetAnnotations().GetName(), service.GetSpec().GetTask().GetContainer().GetImage()
		if image == "" {
			continue
		}
		for _, rule := range signatures.Required(s, name, image) {
			for _, info := range resp.GetRules() {
				if info.GetImages() == rule.GetImages() && policyedit.SameScope(info, rule) {
					info.Services = append(info.Services, name)
				}
			}
		}
		if why := signatures.Refuses(s, name, image); why != "" {
			resp.Refused = append(resp.Refused, &skepv1.DistrustedService{Name: name, Reason: why})
		}
	}
	slices.SortFunc(resp.GetRefused(), func(a, b *skepv1.DistrustedService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for _, info := range resp.GetRules() {
		slices.Sort(info.GetServices())
	}
	return resp
}

// Problems reports those of some services that get no new tasks because of their images' signatures.
func Problems(s *store.Snapshot, services iter.Seq[*api.Service]) []*skepv1.Problem {
	if len(signatures.All(s)) == 0 {
		return nil
	}
	var refused health.Groups
	for _, r := range trustList(s, services).GetRefused() {
		refused.Add(r.GetReason(), r.GetName(), time.Time{})
	}
	return refused.Problems(health.Type{Code: problemcode.ImageNotTrusted, Severity: health.Impaired, Kind: health.OfServices},
		func(text string, names []string) *skepv1.Problem {
			return &skepv1.Problem{
				Text:    fmt.Sprintf("tasks of service %s keep running, but new ones will not start: %s", health.FewOf(names), text),
				Command: "skep trust ls",
			}
		})
}
