package gitstacks

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"io"
	"strings"
	"unicode"

	"golang.org/x/crypto/ssh"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// PutGit connects a stack to a branch, or changes that connection. It also requests a plan and a check.
func (o *Server) PutGit(ctx context.Context, req *skepv1.PutGitRequest) (*skepv1.GitInfo, error) {
	source := new(skepv1.GitSource)
	proto.Merge(source, req.GetSource())
	if err := cmp.Or(gitsource.Normalize(source), checkCredentials(source, req.GetToken())); err != nil {
		return nil, wire.ToStatus(err)
	}
	stack := source.GetStack()
	jobID, err := o.ensureJob(ctx, stack)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	s, err := o.state.Commit(ctx, func(tx *store.Tx) error {
		r := cmp.Or(gitsource.Records().Get(tx.Snapshot(), stack), &skepv1.GitRecord{Hold: true, RollsBack: true, Protect: true})
		if err := o.change(r, proto.CloneOf(source), req.GetToken()); err != nil {
			return err
		}
		r.ServiceId, r.Requester = jobID, ""
		setSafeguards(r, req.RollsBack, req.Protect)
		r.PlanRequest, r.Paused = r.GetPlanRequest()+1, r.GetPaused() || req.GetPause()
		return gitsource.Records().Put(tx, o.random, stack, r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return describe(s, gitsource.Records().Get(s, stack)), nil
}

// change gives a record another source. Its token and what it trusts are kept only for the same server.
func (o *Server) change(r *skepv1.GitRecord, source *skepv1.GitSource, token string) error {
	if err := gitsource.RestoreUser(source, r.GetSource()); err != nil {
		return err
	}
	if was := r.GetSource(); gitsource.Server(was) != gitsource.Server(source) {
		r.Token, r.FormerToken, r.FormerKeySeeds = "", nil, nil
	} else {
		source.CaCertificates = cmp.Or(source.GetCaCertificates(), was.GetCaCertificates())
		if len(source.GetHostKeys()) == 0 {
			source.HostKeys = was.GetHostKeys()
		}
	}
	if !gitsource.SameDeployment(r.GetSource(), source) {
		r.Generation++
	}
	if token != "" && gitsource.SameBranch(r.GetSource(), source) {
		gitsource.ReplaceToken(r, token)
	} else if token != "" {
		r.Token, r.FormerToken = token, nil
	}
	r.Source, r.Sync = source, r.GetSync()+1
	if !gitsource.UsesSSH(source) || len(r.GetKeySeed()) > 0 {
		return nil
	}
	return o.newDeployKey(r)
}

func (o *Server) newDeployKey(r *skepv1.GitRecord) error {
	seed := make([]byte, ed25519.SeedSize)
	_, err := io.ReadFull(o.random, seed)
	gitsource.ReplaceKey(r, seed)
	return model.Wrap(model.Internal, err, "generate the deploy key")
}

// checkCredentials validates the token and the certificates of a source, and normalizes its host keys.
func checkCredentials(s *skepv1.GitSource, token string) error {
	switch {
	case token != "" && gitsource.UsesSSH(s):
		return model.Invalidf("a token is for https:// URLs, but %s uses SSH with a deploy key: leave out one of them", s.GetUrl())
	case strings.ContainsFunc(token, unicode.IsControl):
		return model.Invalidf("the token has a control character: it must be one line of text")
	case s.GetCaCertificates() != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.GetCaCertificates())):
		return model.Invalidf("the root certificates are not in PEM format: they must begin with -----BEGIN CERTIFICATE-----")
	}
	for i, line := range s.GetHostKeys() {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line)) // which takes the host of a known_hosts line for an option
		if err != nil {
			return model.Invalidf("host key %.40q is not valid: give a line as ssh-keyscan prints it, such as \"ssh-ed25519 AAAA…\"", line)
		}
		s.HostKeys[i] = strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
	}
	return nil
}

// publicKey returns the deploy key of a record as a line of authorized_keys, or "" if it has none.
func publicKey(r *skepv1.GitRecord) string {
	if !gitsource.UsesSSH(r.GetSource()) || len(r.GetKeySeed()) != ed25519.SeedSize {
		return ""
	}
	key, _ := ssh.NewPublicKey(ed25519.NewKeyFromSeed(r.GetKeySeed()).Public()) // the type is supported
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))) + " " + gitsource.JobName(r.GetSource().GetStack())
}

// ensureJob returns the ID of the job of a stack, which it creates if that is missing or runs another program.
func (o *Server) ensureJob(ctx context.Context, stack string) (string, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return "", err
	}
	job := s.Service(gitsource.Records().Get(s, stack).GetServiceId())
	if job != nil && gitsource.ChangedProgram(stack, job.GetSpec().GetAnnotations(), job.GetSpec().GetTask()) == "" {
		return job.GetId(), nil
	}
	if err := gitsource.CheckTeamNodes(s, stack); err != nil {
		return "", err
	}
	// A changed job is replaced and not updated, so that no rollback returns to it. An interrupted request also leaves one.
	if err := o.removeJob(ctx, s, stack); err != nil {
		return "", err
	}
	made, err := o.services.CreateService(ctx, &api.CreateServiceRequest{Spec: gitsource.JobSpec(stack)})
	if err != nil {
		return "", model.Wrap(model.KindOf(wire.FromStatus(err)), wire.FromStatus(err), "create the job of stack "+stack)
	}
	return made.GetService().GetId(), nil
}

// removeJob removes the job of a stack, if there is one.
func (o *Server) removeJob(ctx context.Context, s *store.Snapshot, stack string) error {
	job := s.Service(gitsource.Records().Get(s, stack).GetServiceId())
	if job == nil {
		job = s.Service(s.IDByName(model.Services, gitsource.JobName(stack)))
		if job.GetSpec().GetTask().GetContainer().GetImage() != model.GitImage {
			return nil
		}
	}
	_, err := o.services.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: job.GetId()})
	return wire.FromStatus(err)
}

// RemoveGit deletes the connection of a stack, with its credentials and its job.
func (o *Server) RemoveGit(ctx context.Context, req *skepv1.RemoveGitRequest) (*skepv1.RemoveGitResponse, error) {
	s, err := o.state.Read(ctx)
	if err == nil {
		err = o.removeJob(ctx, s, req.GetStack())
	}
	if err == nil {
		err = o.state.Update(ctx, func(tx *store.Tx) error {
			r := gitsource.Records().Resource(tx.Snapshot(), req.GetStack())
			if r == nil {
				return notFound(req.GetStack())
			}
			return tx.Remove(model.Resources, r.GetId())
		})
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.RemoveGitResponse), nil
}
