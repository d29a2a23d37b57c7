package deploy

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// LogReader prints the log of a deployment as it grows.
type LogReader struct {
	skep    *skepclient.Client
	out     io.Writer
	request *skepv1.GetDeploymentLogRequest
	// end is the end of what has been printed.
	end string

	// Summary and Missing are those of the last response.
	Summary *skepv1.DeploymentSummary
	Missing string
}

// NewLogReader returns the reader of the log of a stack's deployment.
func NewLogReader(skep *skepclient.Client, stack, id string, out io.Writer) *LogReader {
	return &LogReader{skep: skep, out: out, request: &skepv1.GetDeploymentLogRequest{Stack: stack, Id: id}}
}

// Next prints what is new in the log.
func (l *LogReader) Next(ctx context.Context) error {
	resp, err := l.skep.DeploymentLog(ctx, l.request)
	if err != nil {
		return err
	}
	text := resp.GetText()
	if l.end != "" && resp.GetAttempt() != l.request.GetAttempt() {
		text = "\n[another attempt]\n" + text
	}
	l.request.Attempt, l.request.Offset, l.Summary, l.Missing = resp.GetAttempt(), resp.GetOffset(), resp.GetSummary(), resp.GetMissing()
	l.end += text
	l.end = l.end[max(0, len(l.end)-4*maxTextBytes):]
	_, err = io.WriteString(l.out, text)
	return err
}

// Follow prints the log until the deployment has ended. It outlasts a change of the leader.
func (l *LogReader) Follow(ctx context.Context) error {
	for contact := time.Now(); ; {
		switch err := l.Next(ctx); {
		case err == nil && !deployments.IsOpen(l.Summary):
			return nil
		case err == nil:
			contact = time.Now()
		case !Transient(err) || time.Since(contact) > time.Minute:
			return fmt.Errorf("follow the deployment of stack %s: %w", l.request.GetStack(), err)
		}
		if err := backoff.Sleep(ctx, reportInterval); err != nil {
			return err
		}
	}
}

// HasShownError reports whether the log has printed the deployment's error.
func (l *LogReader) HasShownError() bool {
	return strings.Contains(l.end, strings.TrimSuffix(oneLine(l.Summary.GetError()), "..."))
}
