package jsonlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"text/template"
	"time"
	"unicode"
)

// tagFields holds the fields available to a tag template, under Docker's names.
type tagFields struct {
	ContainerID, ContainerName, ContainerImageID, ContainerImageName, Command, DaemonName string
	ContainerLabels                                                                       map[string]string
	ContainerEnv, ContainerArgs                                                           []string
	ContainerEntrypoint                                                                   string
	ContainerCreated                                                                      time.Time
	Config                                                                                map[string]string // the log options

	extra map[string]string
}

// ExtraAttributes returns the labels and variables that the log options select. Templates pass nil.
func (f tagFields) ExtraAttributes(func(string) string) map[string]string { return f.extra }

// ID returns the first twelve digits of the container's id.
func (f tagFields) ID() string { return f.ContainerID[:min(12, len(f.ContainerID))] }

// FullID returns the container's id.
func (f tagFields) FullID() string { return f.ContainerID }

// Name returns the container's name.
func (f tagFields) Name() string { return strings.TrimPrefix(f.ContainerName, "/") }

// ImageID returns the first twelve digits of the image's id.
func (f tagFields) ImageID() string {
	_, digits, found := strings.Cut(f.ContainerImageID, ":")
	if !found {
		digits = f.ContainerImageID
	}
	return digits[:min(12, len(digits))]
}

// ImageFullID returns the image's id with its algorithm.
func (f tagFields) ImageFullID() string { return f.ContainerImageID }

// ImageName returns the name of the image.
func (f tagFields) ImageName() string { return f.ContainerImageName }

// Hostname returns the name of the machine.
func (f tagFields) Hostname() (string, error) { return os.Hostname() }

// title makes the first letter of each word a capital.
func title(s string) string {
	before := ' '
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(before) {
			r, before = unicode.ToTitle(r), r
			return r
		}
		before = r
		return r
	}, s)
}

func expandTag(text string, from Source, options, extra map[string]string) (string, error) {
	t, err := template.New("tag").Funcs(template.FuncMap{
		"json": func(v any) (string, error) {
			b, err := json.Marshal(v)
			return string(b), err
		},
		"split": strings.Split,
		"join":  strings.Join,
		"title": title,
		"lower": strings.ToLower,
		"upper": strings.ToUpper,
		"pad": func(s string, before, after int) string {
			if s == "" {
				return s
			}
			return strings.Repeat(" ", max(0, min(before, MaxAttrs))) + s + strings.Repeat(" ", max(0, min(after, MaxAttrs)))
		},
		"truncate": func(s string, n int) string { return s[:max(0, min(n, len(s)))] },
	}).Parse(text)
	if err != nil {
		return "", fmt.Errorf("log option tag: %w", err)
	}
	fields := tagFields{
		ContainerID: from.ID, ContainerName: "/" + from.Name, ContainerImageID: from.ImageID, ContainerImageName: from.ImageName,
		Command: from.Command(), DaemonName: from.DaemonName, ContainerLabels: from.Labels, ContainerEnv: from.Env,
		ContainerCreated: from.Created, Config: options, extra: extra,
	}
	if len(from.Argv) > 0 {
		fields.ContainerEntrypoint, fields.ContainerArgs = from.Argv[0], from.Argv[1:]
	}
	var b bytes.Buffer
	if err := t.Execute(&b, fields); err != nil {
		return "", fmt.Errorf("log option tag: %w", err)
	}
	return b.String(), nil
}
