package deploy

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file deploys a stack that is a copy of another.

const (
	// restoreInterval is how often a deployment asks for the progress of its restores.
	restoreInterval = 500 * time.Millisecond
	// restoreOutage is for how long it tolerates that no manager answers.
	restoreOutage = 2 * time.Minute
)

// copyRecord returns the record of a stack that is or becomes a copy, or nil. A user who may not read it cannot deploy
// either, and an older leader has no copies.
func (p *Deployment) copyRecord(ctx context.Context) (*skepv1.StackCopy, error) {
	return lookup(p, objectKey{"copy", p.stack.Name}, func() (*skepv1.StackCopy, error) {
		record, err := p.skep.GetStackCopy(ctx, &skepv1.GetStackCopyRequest{Stack: p.stack.Name, Source: p.o.DataFrom})
		switch {
		case err != nil && p.o.DataFrom != "":
			return nil, fmt.Errorf("--data-from: %w", err)
		case err != nil && !HasStatus(err, http.StatusForbidden) && !HasStatus(err, http.StatusNotImplemented):
			return nil, fmt.Errorf("find out whether stack %s is a copy: %w", p.stack.Name, err)
		case record.GetSource() == "":
			return nil, nil
		}
		return record, nil
	})
}

// isolate gives a copy volumes of its own in place of the mounts that its source has too.
func (p *Deployment) isolate(ctx context.Context) error {
	if p.o.Adopt != nil { // it takes over what containers mount, or the swarm refuses it
		return nil
	}
	record, err := p.copyRecord(ctx)
	if record == nil {
		return err
	}
	if missing := record.GetMissing(); len(missing) > 0 && p.o.DataFrom == "" {
		return fmt.Errorf("stack %s is a copy of %s, and the data of volume %s has not arrived: %s",
			p.stack.Name, record.GetSource(), strings.Join(missing, ", "), stackcopies.Advice(record))
	}
	if err := projectfiles.Isolate(p.stack, record); err != nil {
		return err
	}
	p.isCopy = true
	p.addWarning(warning.Warning{Code: warning.Note, Text: "note: stack " + p.stack.Name + " is " + DescribeCopy(record)})
	if slices.ContainsFunc(p.stack.Binds, func(b compose.Bind) bool { return b.Relative }) {
		if p.o.NoCopyFiles {
			return fmt.Errorf("stack %s is a copy, and mounts no path of its project from a node: leave out --copy-files=false", p.stack.Name)
		}
		p.o.CopyFiles = true
	}
	return nil
}

// DescribeCopy says what follows for a stack from being a copy. It begins with an article.
func DescribeCopy(record *skepv1.StackCopy) string {
	return "a copy of " + record.GetSource() + " until it is purged, so its data is backed up only if its labels ask for that"
}

// planCopy reports what Options.DataFrom would do, or why it cannot. It needs all services of the files.
func (p *Deployment) planCopy(ctx context.Context) error {
	if p.o.DataFrom == "" {
		return nil
	}
	p.dataRequest = &skepv1.CopyStackDataRequest{Stack: p.stack.Name, Source: p.o.DataFrom, DryRun: true}
	for _, s := range p.stack.Services {
		marked := &readyService{spec: p.withRunOnce(s, s.Spec)}
		markDefaults(marked)
		spec, err := convert.StoreServiceSpec(marked.spec, nil)
		if err != nil {
			return fmt.Errorf("service %s: %w", s.Spec.Name, err)
		}
		encoded, err := proto.Marshal(spec)
		if err != nil {
			return fmt.Errorf("service %s: %w", s.Spec.Name, err)
		}
		p.dataRequest.Services = append(p.dataRequest.Services, encoded)
	}
	resp, err := p.skep.CopyStackData(ctx, p.dataRequest)
	if err != nil {
		return fmt.Errorf("--data-from: %w", err)
	}
	for _, v := range resp.GetVolumes() {
		line := describeCopied(v)
		p.conversions = append(p.conversions, line)
		p.report("%s", line)
	}
	p.warnOfCopy(resp)
	return nil
}

func describeCopied(v *skepv1.CopiedVolume) string {
	switch {
	case v.GetKept():
		return "volume " + v.GetName() + " keeps its data"
	case v.GetSnapshot() == "":
		return "volume " + v.GetName() + " starts empty, because " + v.GetReason()
	default:
		return fmt.Sprintf("volume %s starts on backup %.8s of %s, from %s",
			v.GetName(), v.GetSnapshot(), v.GetOrigin(), v.GetTime().AsTime().Format(time.RFC3339))
	}
}

// warnOfCopy says how a copy differs from its source.
func (p *Deployment) warnOfCopy(resp *skepv1.CopyStackDataResponse) {
	add := func(w warning.Warning) { // it has only names, which a mask would spoil
		w.Text = w.String()
		p.addWarning(w)
	}
	note := func(format string, values ...any) {
		add(warning.Warning{Code: warning.Note, Text: fmt.Sprintf(format, values...)})
	}
	for _, text := range resp.GetWarnings() {
		add(warning.Warning{Code: warning.Backup, Text: text})
	}
	for _, text := range resp.GetConsents() {
		add(warning.Warning{Code: warning.Network, Text: text, Protected: true})
	}
	for _, name := range resp.GetPaused() {
		note("the schedule of %s starts paused: `skep resume %[1]s` starts it", name)
	}
	var inputs []string
	if names := resp.GetVariables(); len(names) > 0 {
		inputs = append(inputs, "variables "+strings.Join(names, ", "))
	}
	if names := resp.GetSecrets(); len(names) > 0 {
		inputs = append(inputs, "secrets "+strings.Join(names, ", "))
	}
	switch {
	case len(inputs) > 0:
		note("the copy gets no stored variables or secrets of %s, but its data may expect the values of these: %s",
			p.o.DataFrom, strings.Join(inputs, "; "))
	case resp.GetCreated():
		note("the copy gets no stored variables or secrets of %s, but its data may expect their values, such as the password of a database",
			p.o.DataFrom)
	}
	if resp.GetCreated() {
		note("the copy reads the files that you deploy, including .env and secret files: check that they hold no keys of %s", p.o.DataFrom)
	}
}

// dropCopyHold removes the note that a service waits for the data of an unfinished copy, if this deployment restores it.
func (p *Deployment) dropCopyHold(step *skepv1.PlannedStep) {
	if p.dataRequest != nil {
		step.Refusals = slices.DeleteFunc(step.Refusals, func(r *skepv1.Refusal) bool {
			return strings.Contains(r.GetReason(), stackcopies.Waiting)
		})
	}
}

// copyData starts the restores of a copy, and waits until they have ended.
func (p *Deployment) copyData(ctx context.Context) error {
	if p.dataRequest == nil {
		return nil
	}
	req := proto.CloneOf(p.dataRequest)
	req.DryRun = false
	resp, err := p.skep.CopyStackData(ctx, req)
	if err != nil {
		return fmt.Errorf("--data-from: %w", err)
	}
	if len(resp.GetTransfers()) == 0 {
		return nil
	}
	err = p.awaitRestores(ctx, resp.GetTransfers())
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w; the restores continue, and repeating the command deploys the services", ErrInterrupted, context.Cause(ctx))
	case err != nil:
		return fmt.Errorf("%w\nno service was deployed: repeat the command, or remove the copy with `skep rm %s --purge`", err, p.stack.Name)
	}
	for _, t := range resp.GetTransfers() {
		p.report("restored volume %s on node %s", strings.Join(transfers.Names(t), ", "), t.GetTo())
	}
	return nil
}

// awaitRestores returns when some transfers are done, or one has failed.
func (p *Deployment) awaitRestores(ctx context.Context, started []*skepv1.VolumeTransfer) error {
	show := p.newProgress()
	for answered := time.Now(); ; {
		list, err := p.skep.ListTransfers(ctx)
		if err == nil {
			answered = time.Now()
			lines, err := restoreProgress(started, list.GetTransfers())
			if err != nil || len(lines) == 0 {
				return err
			}
			show(lines)
		} else if time.Since(answered) > restoreOutage {
			return fmt.Errorf("follow the restores: %w", err)
		}
		if err := backoff.Sleep(ctx, restoreInterval); err != nil {
			return err
		}
	}
}

// restoreProgress returns a line for each of the started transfers that has not ended, or why one has failed.
func restoreProgress(started, all []*skepv1.VolumeTransfer) (lines []string, _ error) {
	for _, first := range started {
		i := slices.IndexFunc(all, func(t *skepv1.VolumeTransfer) bool { return t.GetId() == first.GetId() })
		switch {
		case i < 0:
			return nil, fmt.Errorf("the swarm no longer knows of the %s", transfers.Title(first))
		case all[i].GetStep() == skepv1.VolumeTransfer_FAILED:
			return nil, fmt.Errorf("the %s has not succeeded: %s", transfers.Title(first), all[i].GetError())
		case !transfers.Ended(all[i]):
			lines = append(lines, transfers.Title(first)+": "+transfers.State(all[i]))
		}
	}
	return lines, nil
}
