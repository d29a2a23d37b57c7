package deploy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// reportInterval is the shortest time between two reports. heartbeatInterval is the longest: the leader gives up after
	// a minute.
	reportInterval    = 300 * time.Millisecond
	heartbeatInterval = 10 * time.Second
	// reportTimeout bounds one report, and the last one with its retries. An interrupted command gets interruptedTimeout.
	reportTimeout      = 8 * time.Second
	interruptedTimeout = time.Second
	// maxChunkBytes bounds the output in one report, and maxLineBytes the incomplete line that is held back for masking.
	maxChunkBytes = 256 << 10
	maxLineBytes  = 64 << 10
	// maxWarnings and maxTextBytes bound the other texts of a report.
	maxWarnings  = 100
	maxTextBytes = 2 << 10
)

// Record names a deployment for its summary.
type Record struct {
	// ID is that of an earlier attempt of the same deployment; empty for a new one.
	Stack, ID, Message string
	// Commit is set by the stack's git job.
	Commit *skepv1.GitCommit
}

// NewRecordID returns a value for Record.ID.
func NewRecordID() string { return strings.ToLower(rand.Text()) }

// Recorder reports a deployment and its output to the leader in the background. It never fails the deployment.
// It is safe for concurrent use.
type Recorder struct {
	skep    *skepclient.Client
	record  Record
	attempt string
	stop    context.CancelFunc
	// opened is closed after the first report, and stopped after the last one of the background.
	opened, stopped chan struct{}
	// sent is what the leader has of the log, and isRefused is set once it has refused a report. They belong to the
	// background until that has stopped.
	sent      uint64
	isRefused bool

	mu       sync.Mutex
	log      skepv1.DeploymentLogFile
	line     []byte // incomplete
	mask     variables.Mask
	warnings []string
}

// StartRecorder opens the summary of a deployment. Call Finish when the deployment has ended.
func StartRecorder(ctx context.Context, skep *skepclient.Client, record Record) *Recorder {
	record.ID = cmp.Or(record.ID, NewRecordID())
	r := &Recorder{skep: skep, record: record, attempt: NewRecordID(), opened: make(chan struct{}), stopped: make(chan struct{})}
	ctx, r.stop = context.WithCancel(ctx)
	go r.run(ctx)
	return r
}

func (r *Recorder) run(ctx context.Context) {
	defer close(r.stopped)
	_, err := r.report(ctx, new(skepv1.ReportDeploymentRequest))
	close(r.opened)
	for last := time.Now(); !r.isRefused && backoff.Sleep(ctx, reportInterval) == nil; {
		if err != nil || r.unsent() > 0 || time.Since(last) >= heartbeatInterval {
			_, err = r.report(ctx, new(skepv1.ReportDeploymentRequest))
			last = time.Now()
		}
	}
}

// unsent returns the number of bytes that the leader lacks.
func (r *Recorder) unsent() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.GetSize() - min(r.sent, r.log.GetSize())
}

// report completes a request with the next part of the log, and sends it.
func (r *Recorder) report(ctx context.Context, req *skepv1.ReportDeploymentRequest) (*skepv1.DeploymentSummary, error) {
	req.Stack, req.Id, req.Attempt, req.Message, req.Commit = r.record.Stack, r.record.ID, r.attempt, r.record.Message, r.record.Commit
	r.mu.Lock()
	req.LogOffset, req.Log = deployments.LogFrom(&r.log, r.sent, maxChunkBytes)
	req.Warnings = r.warnings
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	resp, err := r.skep.ReportDeployment(ctx, req)
	if err != nil {
		r.isRefused = ctx.Err() == nil && !Transient(err)
		return nil, err
	}
	r.sent = resp.GetLogSize()
	return resp.GetSummary(), nil
}

// ID returns the ID of the summary, once the leader has had the chance to open it.
func (r *Recorder) ID() string {
	<-r.opened
	return r.record.ID
}

// SetMask hides values in all later output.
func (r *Recorder) SetMask(mask variables.Mask) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mask = mask
}

// SetWarnings replaces the warnings of the summary. Notes do not count.
func (r *Recorder) SetWarnings(list []warning.Warning) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.warnings = nil
	for _, w := range list {
		if !w.IsNote() && len(r.warnings) < maxWarnings {
			r.warnings = append(r.warnings, r.bounded(w.Message()))
		}
	}
}

// bounded masks a text, and makes it fit into a report. The caller holds r.mu.
func (r *Recorder) bounded(text string) string {
	text = r.mask.Text(text)
	return strings.ToValidUTF8(text[:min(len(text), maxTextBytes)], "")
}

// Write adds output to the log. It masks whole lines, because a value may arrive in pieces.
func (r *Recorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.line = append(r.line, p...)
	end := bytes.LastIndexAny(r.line, "\r\n") + 1
	if len(r.line)-end > maxLineBytes {
		end = len(r.line)
	}
	deployments.AppendLog(&r.log, r.log.GetSize(), []byte(r.mask.Text(string(r.line[:end]))))
	r.line = slices.Clone(r.line[end:])
	return len(p), nil
}

// LastLines returns the end of the log, of at most some bytes.
func (r *Recorder) LastLines(most uint64) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.TrimSpace(strings.ToValidUTF8(deployments.LogText(&r.log, r.log.GetSize()-min(most, r.log.GetSize())), ""))
}

// Progress returns the receiver of one wait's progress, which logs the lines that change and passes all to show.
func (r *Recorder) Progress(show Progress) Progress {
	var shown []string
	return func(lines []string) {
		for i, line := range lines {
			if i >= len(shown) || shown[i] != line {
				_, _ = fmt.Fprintln(r, line) // it never fails
			}
		}
		shown = slices.Clone(lines)
		show(lines)
	}
}

// Finish sends the rest of the log and the client's outcome, which counts only if the leader has not received the
// deployment. It returns the summary, or nil if that is unknown.
func (r *Recorder) Finish(
	ctx context.Context, state deployments.State, reason string, failure *deployments.Failure,
) *skepv1.DeploymentSummary {
	r.stop()
	<-r.stopped
	timeout := reportTimeout
	if ctx.Err() != nil {
		timeout = interruptedTimeout
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if reason != "" {
		_, _ = fmt.Fprintln(r, reason) // it never fails
	}
	r.mu.Lock()
	reason = r.bounded(reason)
	r.mu.Unlock()
	for !r.isRefused {
		req := new(skepv1.ReportDeploymentRequest)
		if r.unsent() <= maxChunkBytes {
			req.State, req.Error, req.Failure = state, reason, failure
		}
		summary, err := r.report(ctx, req)
		if err == nil && r.unsent() == 0 && req.GetState() == state {
			return summary
		}
		if ctx.Err() != nil || err != nil && backoff.Sleep(ctx, reportInterval) != nil {
			break
		}
	}
	return nil
}
