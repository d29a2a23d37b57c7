package deployments

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Failure is one reason why a deployment has not succeeded.
type Failure = skepv1.DeploymentFailure

// Code selects the sentence of a Failure.
type Code = skepv1.DeploymentFailure_Code

// The values of Code. sentenceOf shows their arguments.
const (
	CodeInvalidFiles            = skepv1.DeploymentFailure_CODE_INVALID_FILES
	CodeBuildFailed             = skepv1.DeploymentFailure_CODE_BUILD_FAILED
	CodePlanRefused             = skepv1.DeploymentFailure_CODE_PLAN_REFUSED
	CodeNeedsConsent            = skepv1.DeploymentFailure_CODE_NEEDS_CONSENT
	CodeClientLost              = skepv1.DeploymentFailure_CODE_CLIENT_LOST
	CodeCanceled                = skepv1.DeploymentFailure_CODE_CANCELED
	CodeServiceRemoved          = skepv1.DeploymentFailure_CODE_SERVICE_REMOVED
	CodeStackRolledBack         = skepv1.DeploymentFailure_CODE_STACK_ROLLED_BACK
	CodeSwarmUpgraded           = skepv1.DeploymentFailure_CODE_SWARM_UPGRADED
	CodeAccessLost              = skepv1.DeploymentFailure_CODE_ACCESS_LOST
	CodeOvertaken               = skepv1.DeploymentFailure_CODE_OVERTAKEN
	CodeBackupFailed            = skepv1.DeploymentFailure_CODE_BACKUP_FAILED
	CodeDependencyCycle         = skepv1.DeploymentFailure_CODE_DEPENDENCY_CYCLE
	CodeServiceCreatedOrRemoved = skepv1.DeploymentFailure_CODE_SERVICE_CREATED_OR_REMOVED
	CodeServiceChanged          = skepv1.DeploymentFailure_CODE_SERVICE_CHANGED
	CodeWriteFailed             = skepv1.DeploymentFailure_CODE_WRITE_FAILED
	CodeImageUnknown            = skepv1.DeploymentFailure_CODE_IMAGE_UNKNOWN
	CodeTasksFail               = skepv1.DeploymentFailure_CODE_TASKS_FAIL
	CodeTaskCannotRun           = skepv1.DeploymentFailure_CODE_TASK_CANNOT_RUN
	CodeNoRestart               = skepv1.DeploymentFailure_CODE_NO_RESTART
	CodeUnschedulable           = skepv1.DeploymentFailure_CODE_UNSCHEDULABLE
	CodeNeedsChoice             = skepv1.DeploymentFailure_CODE_NEEDS_CHOICE
	CodeStalled                 = skepv1.DeploymentFailure_CODE_STALLED
	CodePaused                  = skepv1.DeploymentFailure_CODE_PAUSED
	CodeRolledBack              = skepv1.DeploymentFailure_CODE_ROLLED_BACK
	CodeReplaced                = skepv1.DeploymentFailure_CODE_REPLACED
	CodeTimedOut                = skepv1.DeploymentFailure_CODE_TIMED_OUT
	CodeRouteRefused            = skepv1.DeploymentFailure_CODE_ROUTE_REFUSED
	CodeRoutePortClosed         = skepv1.DeploymentFailure_CODE_ROUTE_PORT_CLOSED
	CodeDependentSkipped        = skepv1.DeploymentFailure_CODE_DEPENDENT_SKIPPED
	CodeRoutesKept              = skepv1.DeploymentFailure_CODE_ROUTES_KEPT
	CodeAlreadyRemoved          = skepv1.DeploymentFailure_CODE_ALREADY_REMOVED
	CodeStaysPaused             = skepv1.DeploymentFailure_CODE_STAYS_PAUSED
	CodeJobAbandoned            = skepv1.DeploymentFailure_CODE_JOB_ABANDONED
	CodeRollbackFailed          = skepv1.DeploymentFailure_CODE_ROLLBACK_FAILED
	CodeSettingKept             = skepv1.DeploymentFailure_CODE_SETTING_KEPT
	CodeConsentMayHelp          = skepv1.DeploymentFailure_CODE_CONSENT_MAY_HELP
)

// maxFailures bounds the failures in a record.
const maxFailures = 50

// sentence has the templates of a code. {service} stands for the service, and {1} and {2} for the arguments.
type sentence struct {
	// text is for users who may read the log of the deployment.
	text string
	// cause is for viewers and notifications. It has no argument that can quote a file or the output of a container.
	cause string
}

func sentenceOf(code Code) sentence {
	const (
		planAgain = " during the deployment: run `skep deploy --plan` again"
		noBackup  = "the backup before the deployment has failed, so nothing was deployed"
	)
	public := func(text string) sentence { return sentence{text, text} }
	return map[Code]sentence{
		CodeInvalidFiles: {cause: "the compose files are not valid"},
		CodeBuildFailed:  {cause: "the image of service {service} could not be built"},
		CodePlanRefused:  {cause: "the swarm refuses the change of {service}"},
		CodeNeedsConsent: {cause: "the deployment needs consent, so nothing was changed"},
		CodeClientLost:   public("the client has stopped reporting before the leader had the deployment"),

		CodeCanceled:        public("the deployment was canceled, because {1} {2}"),
		CodeServiceRemoved:  public("{1} removed service {service}"),
		CodeStackRolledBack: public("the stack was rolled back automatically"),
		CodeSwarmUpgraded:   public("the upgrade of the swarm has interrupted the deployment: deploy again"),
		CodeAccessLost:      {"{1}", "its user may no longer deploy the stack"},
		CodeOvertaken:       public("other deployments have followed it"),

		CodeBackupFailed:            {noBackup + "\n{1}\nto deploy without a backup, {2}", noBackup},
		CodeDependencyCycle:         public("services.{1}.depends_on: the services depend on each other in a cycle"),
		CodeServiceCreatedOrRemoved: public("service {service} was created or removed" + planAgain),
		CodeServiceChanged:          public("another client changed service {service}" + planAgain),
		CodeWriteFailed:             {"{1} service {service}: {2}", "the leader could not {1} service {service}"},
		CodeImageUnknown: public("service {service} was rolled back, and it is unknown whether the files ask for the image that it runs: " +
			"deploy again when the registry answers"),

		CodeTasksFail: {
			"service {service}: {1}\nsee `skep logs {service}` and `skep explain {service}`",
			"the tasks of service {service} fail",
		},
		CodeTaskCannotRun: {"service {service}: {1}", "a task of service {service} has failed"},
		CodeNoRestart: {
			"service {service}: {1}\nits restart policy allows no other attempt: `skep restart {service}` makes one",
			"a task of service {service} has failed",
		},
		CodeUnschedulable: {"service {service}: {1}\n`skep explain {service}` says more", "no node accepts service {service}"},
		CodeNeedsChoice: {
			"service {service}: {1}\nthe task starts once you have chosen: `skep explain {service}` lists the choices",
			"service {service} waits for a user to choose its data",
		},
		CodeStalled:    {text: "it has started, but is not healthy: {1}"},
		CodePaused:     {"service {service}: the {1} is paused: {2}", "the {1} of service {service} is paused"},
		CodeRolledBack: {"service {service} was rolled back: {1}", "the update of service {service} has failed"},
		CodeReplaced: {
			"service {service}: another update or rollback has replaced this deployment\n`skep history {service}` shows it",
			"another update or rollback of service {service} has replaced it",
		},
		CodeTimedOut:        {"timed out before all services ran: {1}\n`skep explain SERVICE` says why", "its services were not ready in time"},
		CodeRouteRefused:    {"service {service}: {1}", "routers refuse the requests for service {service}"},
		CodeRoutePortClosed: {"service {service}: {1}", "service {service} does not listen at the port of its route"},

		CodeDependentSkipped: {text: "service {1} depends on it, and was not deployed"},
		CodeRoutesKept:       {text: "service {service} keeps its routes"},
		CodeAlreadyRemoved:   {text: "the deployment has already removed {1}: `skep rollback {2}` undoes that, and with --jobs also for jobs"},
		CodeStaysPaused:      {text: "the files do not change {service}, so it stays paused: {1}"},
		CodeJobAbandoned:     {text: "service {service}: " + rollout.AbandonedText("{service}")},
		CodeRollbackFailed:   {text: "the rollback has not succeeded either: {1}"},
		CodeSettingKept:      {text: "warning: {1}"},
		CodeConsentMayHelp:   {text: "if the cause is what the rollback has kept, `{1}` rolls that back too"},
	}[code]
}

// NewFailure returns a failure of a service, which may be "".
func NewFailure(code Code, service string, arguments ...string) *Failure {
	f := &Failure{Code: code, Service: service}
	for _, text := range arguments {
		f.Arguments = append(f.Arguments, bounded(text))
	}
	return f
}

// placeholderOf returns what stands for an argument in a template, given its index.
func placeholderOf(index int) string { return "{" + strconv.Itoa(index+1) + "}" }

func render(template string, f *Failure) string {
	pairs := []string{"{service}", f.GetService()}
	for i, text := range f.GetArguments() {
		pairs = append(pairs, placeholderOf(i), text)
	}
	return strings.NewReplacer(pairs...).Replace(template)
}

// Text returns some failures as the text of an error. A failure without a code has its text as its argument.
func Text(failures ...*Failure) string {
	var lines []string
	for _, f := range failures {
		lines = append(lines, render(cmp.Or(sentenceOf(f.GetCode()).text, "{1}"), f))
	}
	return strings.Join(lines, "\n")
}

// AddFailures adds failures to a record, as many as it can hold.
func AddFailures(d *skepv1.Deployment, failures ...*Failure) {
	d.Failures = append(d.Failures, failures...)
	d.Failures = d.GetFailures()[:min(len(d.GetFailures()), maxFailures)]
}

// IsCause reports whether a failure says why a deployment has failed, and not only what has come of that.
func IsCause(f *Failure) bool { return f.GetCode() < CodeDependentSkipped }

// Summarize returns what a summary stores of some failures: the first that has a cause, without its private arguments.
// It returns nil if none has one.
func Summarize(failures ...*Failure) *Failure {
	for _, f := range failures {
		cause := sentenceOf(f.GetCode()).cause
		if cause == "" {
			continue
		}
		public := &Failure{Code: f.GetCode(), Service: f.GetService()}
		public.NodeOutOfMemory = slices.ContainsFunc(failures, (*Failure).GetNodeOutOfMemory)
		for i, text := range f.GetArguments() {
			if !strings.Contains(cause, placeholderOf(i)) {
				break
			}
			public.Arguments = append(public.Arguments, shorten(text, maxCause))
		}
		return public
	}
	return nil
}

var objectName = regexp.MustCompile(`^[\w.-]{0,100}$`)

// reported returns what a summary stores of a client's failure, which may be nil.
func reported(f *Failure) *Failure {
	isOfClient := slices.Contains([]Code{CodeInvalidFiles, CodeBuildFailed, CodePlanRefused, CodeNeedsConsent, CodeClientLost}, f.GetCode())
	if !isOfClient || !objectName.MatchString(f.GetService()) {
		return nil
	}
	return NewFailure(f.GetCode(), f.GetService())
}
