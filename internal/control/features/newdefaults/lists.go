package newdefaults

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/notify"
	"github.com/skep-dev/skep/internal/core/overlap"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// changes lists the defaults of the newest release. docs/operate/upgrade.md has a row for each.
func changes(s *store.Snapshot) []*skepv1.DefaultChange {
	return []*skepv1.DefaultChange{
		{
			Name: "start-first", Services: overlapping(s),
			Text: "a service with an HTTPS route that can run twice starts before its old task stops; `order: stop-first` prevents that",
		},
		{Name: "early-health-checks", Text: "a health check runs as soon as a new task listens on its port"},
		{Name: "restart-backoff", Text: "the delay between restarts of a crashing task doubles up to a minute"},
		{Name: "oom-scores", Text: "a node that is out of memory prefers other victims to protected services and those within their reservation"},
		{Name: "rollback-keeps", Text: "the rollback of a stack keeps its jobs and migrations, and a protected service whose tag has moved"},
		{Name: "git-rollback-more", Text: "a failed commit is also rolled back in scheduled jobs, and in start-first services that write data"},
		{Name: "early-auto-prune", Text: "auto-prune starts below 15 % of free space, and also removes untagged images and the build cache"},
	}
}

// overlapping returns the names of the services of stacks that can start first by default.
func overlapping(s *store.Snapshot) (names []string) {
	for service := range s.Services() {
		spec := service.GetSpec()
		if !workload.HasDefaults(spec.GetAnnotations()) {
			spec = releasedefaults.WithLabel(spec, releasedefaults.Newest)
		}
		if stackname.FromLabel(spec.GetAnnotations()) != "" && overlap.ByDefault(spec) {
			names = append(names, model.NameOf(service))
		}
	}
	slices.Sort(names)
	return names
}

// optIns lists the defaults of earlier releases that the swarm, its git connections and its notification targets lack.
func optIns(s *store.Snapshot) (list []*skepv1.DefaultChange) {
	offer := func(isSet bool, name, text string, command ...string) {
		if !isSet {
			list = append(list, &skepv1.DefaultChange{Name: name, Text: text, Command: printable.Command(command...)})
		}
	}
	protection := volumes.Settings(s)
	offer(protection.GetProtect(), "volume-protection", "services wait for their data", "skep", "volume", "protect", "on")
	offer(protection.GetWaitAfterNodeRemoval(), "wait-after-node-removal", "protected services also wait after their node is removed",
		"skep", "volume", "protect", "on", "--wait-after-node-removal")
	prunes, _ := imagecopies.AutoPrune(s)
	offer(prunes, "auto-prune", "nodes that are low on space remove unneeded images", "skep", "disk", "auto-prune", "on")
	if https := routes.Settings().Get(s); https.GetEnabled() {
		offer(https.GetOnErrors() != "", "route-errors", "a release fails if its route does", "skep", "https", "enable", "--on-errors", "fail")
	}
	for _, r := range gitsource.Records().List(s, "") {
		stack := r.GetSource().GetStack()
		offer(r.GetHold(), "git-hold", "commits that would hide data are held", "skep", "git", "hold", stack)
		offer(r.GetRollsBack(), "git-rollback", "a failed commit is rolled back", "skep", "git", "set", stack, "--on-failure", "rollback")
		offer(r.GetProtect(), "git-protect", "`skep deploy` asks before it replaces a commit", "skep", "git", "set", stack, "--protect")
	}
	for _, r := range notify.Records().List(s.Whole(), "") {
		offer(r.GetTarget().GetDeployments(), "notify-deployments", "the result of each deployment is notified",
			"skep", "notify", "set", r.GetTarget().GetName(), "--deployments")
	}
	return list
}

// oldManagers returns the names of the managers that do not support the newest defaults.
func oldManagers(s *store.Snapshot) (names []string) {
	for n := range s.Nodes() {
		if feature.Manages(n) && feature.LevelOf(n.GetDescription()) < feature.LevelRecovery && !s.Allows(feature.LevelRecovery) {
			names = append(names, model.NodeName(n))
		}
	}
	slices.Sort(names)
	return names
}
