package client

import (
	"context"
	"iter"
)

// LogsOptions selects log lines.
type LogsOptions struct {
	// Of names services, stacks, tasks or nodes.
	Of []string
	// Since and Until are RFC 3339 times or seconds since 1970.
	Since, Until string
	// Tail is the number of last lines of each task to begin with, or "all".
	Tail   string
	Follow bool
	// Stdout and Stderr select streams. Neither means both.
	Stdout, Stderr bool
	// Find is the text that lines must contain, or with Regexp their regular expression.
	Find               string
	Regexp, IgnoreCase bool
	// Context is the number of lines to add before and after each match.
	Context int
	// HTTPS selects the access logs of the HTTPS router instead of the output of tasks. Of names services or stacks, and
	// Tail applies to each service on each node.
	HTTPS bool
	// WithHTTPS adds the access logs of the services and stacks in Of to the output of tasks.
	WithHTTPS bool
}

// AccessStream is the LogLine.Stream of a line of an access log.
const AccessStream = "https"

// LogLine is a line of a task's log, or a message about the stream. An empty one is a heartbeat.
type LogLine struct {
	Time    string `json:"time,omitempty"`
	Service string `json:"service,omitempty"`
	// Task is "service.slot", or "service.id" for a task without slot. In an access log, it is the service.
	Task   string `json:"task,omitempty"`
	TaskID string `json:"taskId,omitempty"`
	Node   string `json:"node,omitempty"`
	// Stream is stdout, stderr or AccessStream.
	Stream string `json:"stream,omitempty"`
	Line   string `json:"line,omitempty"`
	// Bytes is the line as it was written, if that is not valid UTF-8.
	Bytes []byte `json:"bytes,omitempty"`
	// Context marks a line that is adjacent to a match but does not match itself.
	Context bool `json:"beside,omitempty"`
	// Position uniquely identifies the line within its task.
	Position string `json:"place,omitempty"`
	// Live is sent once, on its own, after all existing lines.
	Live bool `json:"live,omitempty"`
	// Note is sent on its own, with the Node that it concerns.
	Note string `json:"note,omitempty"`
	// Notice is sent on its own, and says which logs of removed tasks could not be searched.
	Notice string `json:"notice,omitempty"`
	// Error is why the stream ends early.
	Error string `json:"error,omitempty"`
}

// Logs yields the selected lines of all nodes in chronological order. An error is the last value.
func (c *Client) Logs(ctx context.Context, o LogsOptions) iter.Seq2[LogLine, error] {
	query := params(map[string]any{
		"of": o.Of, "since": o.Since, "until": o.Until, "tail": o.Tail, "follow": o.Follow, "stdout": o.Stdout, "stderr": o.Stderr,
		"find": o.Find, "regexp": o.Regexp, "ignorecase": o.IgnoreCase, "context": o.Context, "https": o.HTTPS, "withhttps": o.WithHTTPS,
	})
	return func(yield func(LogLine, error) bool) {
		for line, err := range stream[LogLine](ctx, c, get("/logs", query), "read logs") {
			if !yield(*line, err) {
				return
			}
		}
	}
}
