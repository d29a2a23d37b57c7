package lifecycle

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/reason"
)

// The errors that a runtime records for a container whose exit it did not observe.
const (
	NodeRestarted = "the node restarted"
	ContainerLost = "the container was gone when the daemon came back, as after a restart of the node"
)

// NodeShutDown is the error that a runtime records for a task's container that it stops with the node. Its exit code
// says nothing about its work.
const NodeShutDown = "stopped because the node was shut down"

// LeaseExpired is the error of a fenced task's container that its node killed, because no leader renewed its lease.
const LeaseExpired = "killed by fencing, because the node could not renew its lease"

// Killed is the exit code of a process that SIGKILL ended.
const Killed = 128 + 9

const (
	// maxQuoted bounds each quotation, in bytes. Errors are stored in the raft log, with every task.
	maxQuoted = 300
	// minSecret is the minimum length of a secret value that is redacted; shorter ones match ordinary text.
	minSecret  = 4
	logMark    = "; last log lines: "
	healthMark = ": last health check: "
)

// Exit is what a node knows about a container that has ended.
type Exit struct {
	Code int
	// Error is why the container did not start, NodeRestarted, ContainerLost, NodeShutDown or LeaseExpired.
	Error string
	// Unhealthy is set if the container failed its health check; HealthOutput is that of the last failed probe.
	Unhealthy    bool
	HealthOutput string
	// NeverHealthyIn is the time that the health check allowed an unhealthy container for its start. It is zero if the
	// container has been healthy.
	NeverHealthyIn time.Duration
	// IPv4OnlyPort is the result of that function, for a container that was never healthy.
	IPv4OnlyPort uint16
	// OOMKilled is set if the kernel killed any process of the container for lack of memory.
	OOMKilled   bool
	MemoryLimit int64 // in bytes, zero for none
	// NodeOutOfMemory is set if the node ran out of memory, and not the limit. MemoryHolders then held the most.
	NodeOutOfMemory bool
	MemoryHolders   []*skepv1.MemoryHolder
	// Log holds the end of the container's output; see FinalLines.
	Log []string
	// Secrets are values that must not be quoted.
	Secrets []string
}

// Status returns the state and the error of the task. The error starts with Docker's text, which scripts match,
// and continues with the cause.
func (x Exit) Status() (api.TaskState, string) {
	state, text, output := x.describe()
	return state, text + output
}

// describe returns the state of the task, and its error in two parts: Skep's words, and the container's output.
func (x Exit) describe() (state api.TaskState, text, output string) {
	state, text = Ended(x.Code, x.Unhealthy)
	switch {
	case x.Error == NodeShutDown:
		return api.TaskState_FAILED, "task: " + NodeShutDown, ""
	case state == api.TaskState_COMPLETE:
		return state, "", ""
	case x.Error == NodeRestarted || x.Error == ContainerLost || x.Error == LeaseExpired:
		return state, text + ": " + x.Error, ""
	case x.Error != "" && !x.Unhealthy:
		return state, "starting container failed: " + x.Error, ""
	}
	if x.NeverHealthyIn > 0 {
		text += x.neverHealthy()
	}
	switch {
	case x.OOMKilled && x.Code == Killed && !x.Unhealthy:
		return state, text + ": " + OutOfMemory(x.MemoryLimit, x.NodeOutOfMemory), ""
	case x.OOMKilled:
		text += "; a process was killed: " + OutOfMemory(x.MemoryLimit, x.NodeOutOfMemory)
	}
	if probe := Quote(x.HealthOutput, x.Secrets); x.Unhealthy && probe != "" {
		output = healthMark + probe
	}
	if lines := quoteLog(x.Log, x.Secrets); lines != "" {
		output += logMark + lines
	}
	return state, text, output
}

// neverHealthy advises a start period that is well above the time that a container had, unless it was listening already.
// Docker Compose stops no unhealthy container, so many compose files have none.
func (x Exit) neverHealthy() string {
	advice := fmt.Sprintf("if it needs longer to start, set `start_period: %dm`", max(5, 3*int(x.NeverHealthyIn.Minutes())))
	if x.missedLocalhost() {
		advice = fmt.Sprintf("it listens at port %d only on IPv4, but localhost can be the IPv6 address ::1, so use 127.0.0.1", x.IPv4OnlyPort)
	}
	return fmt.Sprintf(": never healthy in %s; %s in its healthcheck", x.NeverHealthyIn, advice)
}

// Reason returns the reason for the Status of the task.
func (x Exit) Reason() (r reason.Reason) {
	state, _, output := x.describe()
	r.Output, r.MemoryHolders = output, x.MemoryHolders
	switch {
	case state == api.TaskState_COMPLETE:
	case slices.Contains([]string{NodeRestarted, ContainerLost, NodeShutDown, LeaseExpired}, x.Error):
		r = r.With(reason.NodeFault)
	case x.NeverHealthyIn > 0:
		r = r.With(reason.Unhealthy, reason.NeverHealthy)
	case x.Unhealthy:
		r = r.With(reason.Unhealthy)
	}
	if !x.OOMKilled || state == api.TaskState_COMPLETE || r.Has(reason.NodeFault) {
		return r
	}
	r.MemoryLimit = x.MemoryLimit
	if x.NodeOutOfMemory || x.MemoryLimit <= 0 {
		return r.With(reason.OutOfMemory, reason.NodeOutOfMemory)
	}
	return r.With(reason.OutOfMemory)
}

// WithoutLog shortens a text for display, by the log lines that it quotes. To keep a container's output private, use
// [reason.WithoutOutput].
func WithoutLog(err string) string {
	cause, _, _ := strings.Cut(err, logMark)
	return cause
}

var terminalEscape = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]`)

// Quote returns the end of a program's output as one bounded line of valid UTF-8, without control characters and
// without any line of the secrets.
func Quote(output string, secrets []string) string {
	text := oneLine(output, secrets)
	if len(text) > maxQuoted {
		text = "..." + strings.ToValidUTF8(text[len(text)-maxQuoted:], "")
	}
	return text
}

// QuoteStart is like Quote, but for a message that begins with what matters.
func QuoteStart(message string, secrets []string) string {
	text := oneLine(message, secrets)
	if len(text) > maxQuoted {
		text = strings.ToValidUTF8(text[:maxQuoted], "") + "..."
	}
	return text
}

func oneLine(output string, secrets []string) string {
	for _, secret := range secrets {
		for line := range strings.Lines(secret) {
			line = strings.TrimSpace(line)
			if len(line) >= minSecret {
				output = strings.ReplaceAll(output, line, "[secret]")
			}
		}
	}
	var lines []string
	for line := range strings.Lines(terminalEscape.ReplaceAllString(strings.ToValidUTF8(output, "?"), "")) {
		words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
		if len(words) > 0 {
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return strings.Join(lines, " | ")
}
