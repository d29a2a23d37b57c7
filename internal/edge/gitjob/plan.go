package gitjob

import (
	"context"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// plan records what the deployment of the newest commit would do. It leaves the head in the status alone, so that the
// next check still finds that commit.
func (j *job) plan(ctx context.Context) {
	defer j.cleanUp()
	r := j.order.GetRecord()
	f := j.fetch(ctx, r, "")
	j.noteReachability(f, true)
	plan := &skepv1.GitPlan{Request: r.GetPlanRequest(), Commit: f.Commit, Error: f.Unreachable}
	j.status.Plan = plan
	if f.Commit == nil {
		return
	}
	o := j.deploy(ctx, deployRequest{source: r.GetSource(), fetched: f, onlyPlans: true})
	steps := new(skepv1.StackPlan)
	_ = protojson.Unmarshal(o.Plan, steps) // there is none after an early error
	list := o.WarningDetails
	for _, step := range steps.GetSteps() {
		list = append(list, warning.OfStep(step)...)
		step.Warnings, step.Refusal = nil, "" // the list and the error have them
	}
	plan.Text, plan.Warnings, plan.Error = planfmt.Text(steps), warning.ToProto(list), o.Error
	plan.MissingGrants = grants.Missing(steps.GetSteps())
}
