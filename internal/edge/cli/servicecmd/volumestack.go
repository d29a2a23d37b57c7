package servicecmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// This file finds out whether the argument of a volume command is a stack, and makes and lists the backups of one.

// stackArgument is the part of a command that accepts the name of a stack.
type stackArgument struct {
	c       *cobra.Command
	isStack bool
	// isHarmless is set if the command changes no data. A name with two meanings then selects the service or the volume.
	isHarmless bool
	skip       []string
}

func addStackArgument(c *cobra.Command) *stackArgument {
	arg := &stackArgument{c: c}
	c.Flags().BoolVar(&arg.isStack, "stack", false, "the name means the stack, although a service or a volume has it too")
	return arg
}

func (arg *stackArgument) withSkip(usage string) *stackArgument {
	arg.c.Flags().StringArrayVar(&arg.skip, "skip", nil, "for a stack: "+usage+" (repeatable)")
	return arg
}

// resolve returns the stack that a name means, or nil if it means something else.
func (arg *stackArgument) resolve(a *cmdutil.App, name string) (data *skepv1.StackData, err error) {
	if stackname.Valid(name) || arg.isStack {
		data, err = cmdutil.Call(arg.c.Context(), a, cmdutil.With((*skepclient.Client).GetStackData, name))
	}
	failed, isResponse := errors.AsType[*skepclient.Error](err)
	isUnknown := notFound(err) || isResponse && failed.StatusCode == http.StatusNotImplemented // as by an older leader
	switch namesake := data.GetNamesake(); {
	case arg.isStack, err != nil && !isUnknown:
		return data, err
	case err == nil && data != nil && namesake == "":
		return data, nil
	case namesake != "" && !arg.isHarmless:
		return nil, fmt.Errorf("%s is the name of a stack, and of a service or a volume: add --stack for the stack, or write %s for the other",
			name, namesake)
	case namesake != "":
		a.Infof("note: this concerns only %s. For the stack %s, add --stack", namesake, name)
	case len(arg.skip) > 0:
		return nil, fmt.Errorf("--skip needs a stack, and %s is none: `skep ls` lists them", name)
	}
	return nil, nil //nolint:nilnil // it is no stack
}

// backUpStack backs up all data of a stack. It fails if some is left without a backup, and no user has accepted that.
func backUpStack(ctx context.Context, a *cmdutil.App, req *skepv1.RequestStackBackupRequest, detach bool) error {
	resp, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).RequestStackBackup, req))
	if err != nil {
		return err
	}
	faults := slices.Clone(resp.GetErrors())
	for _, asked := range resp.GetRequested() {
		a.Infof("requested a backup of %s, with target %s", volumes.SlotName(asked.GetSlot()), asked.GetTarget())
	}
	for i := 0; !detach && i < len(resp.GetRequested()); i++ {
		asked := resp.GetRequested()[i]
		result, err := awaitResult(ctx, a, asked, false)
		if err != nil {
			return cmdutil.Unfinished(err, "the backups continue: `skep volume ls` shows their results")
		}
		asked.Last = result
		if err := reportResult(a, "backup of "+volumes.SlotName(asked.GetSlot()), result); err != nil {
			faults = append(faults, err.Error())
		}
	}
	data, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).GetStackData, req.GetStack()))
	for _, p := range data.GetPlaces() {
		switch {
		case slices.Contains(faults, backups.Describe(p)):
		case p.GetProblem() && p.GetSlot() != nil && !detach: // its node has left it out
			faults = append(faults, backups.Describe(p))
		case p.GetCoverage() == skepv1.Place_EXCLUDED:
			a.Infof("note: %s of service %s is not backed up, because %s", backups.Title(p), p.GetService(), p.GetReason())
		default:
			a.NoteUncovered([]*skepv1.Place{p})
		}
	}
	if len(faults) > 0 {
		err = fmt.Errorf("the backup of stack %s is incomplete:\n%s", req.GetStack(), strings.Join(faults, "\n"))
	}
	resp.Errors = faults
	return errors.Join(a.PrintResponse(resp, nil), err)
}

// backedUpSlots returns the slots, as SERVICE.SLOT, under whose names the data of a stack is backed up.
func backedUpSlots(ctx context.Context, a *cmdutil.App, data *skepv1.StackData) (names []string, _ error) {
	for _, p := range data.GetPlaces() {
		if p.GetSlot() != nil {
			names = append(names, volumes.SlotName(p.GetSlot()))
		}
	}
	list, err := cmdutil.Call(ctx, a, (*skepclient.Client).ListBackupStatus)
	if failed, ok := errors.AsType[*skepclient.Error](err); ok && failed.StatusCode == http.StatusForbidden { // an auditor
		err = nil
	}
	for _, status := range list.GetSlots() { // dumps, and the backups of removed services
		if status.GetStack() == data.GetStack() {
			names = append(names, volumes.SlotName(status.GetSlot()))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), err
}

// listStackBackups prints the backups of all data of a stack, by time.
func listStackBackups(ctx context.Context, a *cmdutil.App, data *skepv1.StackData, target string) error {
	names, err := backedUpSlots(ctx, a, data)
	if err != nil {
		return err
	}
	all, slots, errs := new(skepv1.ListVolumeBackupsResponse), []json.RawMessage{}, []error{}
	for _, name := range names {
		selector := &skepv1.BackupSelector{Name: name, Target: target}
		list, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListVolumeBackups, selector))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		encoded, err := skepclient.Marshal(list)
		slots, errs = append(slots, encoded), append(errs, err)
		for _, b := range list.GetBackups() {
			if backups.IsDump(b) {
				b.Volumes = []string{"dump of " + name}
			}
			if !slices.ContainsFunc(all.GetBackups(), func(o *skepv1.VolumeBackup) bool { return o.GetSnapshot() == b.GetSnapshot() }) {
				all.Backups = append(all.Backups, b)
			}
		}
	}
	slices.SortStableFunc(all.Backups, func(x, y *skepv1.VolumeBackup) int { return x.GetTime().AsTime().Compare(y.GetTime().AsTime()) })
	switch {
	case a.JSON:
		err = a.PrintJSON(map[string]any{"stack": data.GetStack(), "slots": slots})
	case len(all.GetBackups()) > 0:
		err = printBackupTable(a, all.GetBackups())
	case errors.Join(errs...) == nil:
		a.Infof("Stack %s has no backups: `skep volume backup %[1]s` makes them.", data.GetStack())
	}
	for _, p := range data.GetPlaces() {
		if !slices.ContainsFunc(all.GetBackups(), func(b *skepv1.VolumeBackup) bool { return backups.Contains(b, p.GetName()) }) {
			a.Infof("note: none of these has the files of %s of service %s, because %s", backups.Title(p), p.GetService(),
				cmp.Or(p.GetReason(), "it has no backup yet"))
		}
	}
	return errors.Join(append(errs, err)...)
}
