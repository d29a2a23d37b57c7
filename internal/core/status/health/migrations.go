package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// migrationProblems reports the migrations whose changes a restore, a revert or a failover has taken from the data.
func migrationProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, stack := range e.stacks {
		for _, m := range reruns.MissingIn(e.State, stack) {
			name := model.NameOf(m.Migration)
			p := &skepv1.Problem{
				Code: problemcode.MigrationMissing, Severity: Impaired, Kind: OfServices, Names: []string{name}, Since: stamp(m.Since),
				Command: "skep restart " + name,
			}
			step := "run it again with `" + p.GetCommand() + "`, or deploy the stack"
			if gitsource.Records().Get(e.State, stack) != nil { // which deploys no commit twice by itself
				step += " with `skep git sync " + stack + " --force`"
			}
			if m.IsRolledBack { // the swarm has a later version of the migration
				step, p.Command = "deploy the files of the release that runs", "skep history "+stack
			}
			p.Text = fmt.Sprintf("migration %s: the data of stack %s is from before its last run: %s. "+
				"If the data has its changes, run `skep volume dismiss %[1]s`", name, stack, step)
			list = append(list, p)
		}
	}
	return list
}

// blameMigrations adds to the problem of a service that a rollback has not repaired which migrations have stayed.
func (e *evaluation) blameMigrations(p *skepv1.Problem) {
	codes := []string{problemcode.RouteFailing, problemcode.CrashLoop, problemcode.UpdatePaused}
	if !slices.Contains(codes, p.GetCode()) || len(p.GetNames()) == 0 || e.serviceNamed(p.GetNames()[0]) == nil {
		return
	}
	if kept := reruns.KeptFor(e.State, e.serviceNamed(p.GetNames()[0]).record); len(kept) > 0 {
		p.Text = strings.TrimSuffix(p.GetText(), ".") + ". The rollback has not undone " + subject("migration", kept) +
			", so the earlier code may not fit the data: if so, only a fix or a restore helps"
	}
}

// abandonedText says what to do about a job that has stopped with its deployment.
func (e *evaluation) abandonedText(job *api.Service) string {
	if reruns.WasRestored(e.State, job) {
		return "its data has been restored since, and another attempt could damage it again: deploy a fix"
	}
	return rollout.AbandonedText(model.NameOf(job))
}
