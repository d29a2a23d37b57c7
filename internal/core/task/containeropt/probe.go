package containeropt

import (
	"encoding/json"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// readyOption is the option of workload.ReadyLabel.
	readyOption = "ready"
	// ReadyHostOption is the option for the Host header of a readiness probe.
	ReadyHostOption = "ready.host"
)

var hostHeader = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,253}(:[0-9]{1,5})?$`)

// probeHost returns a parser for the Host header of a probe.
func probeHost(to *string) func(string) error {
	return func(value string) error {
		*to = strings.TrimSpace(value)
		if !hostHeader.MatchString(*to) {
			return model.Errorf(model.Invalid, "must be a host name in ASCII, such as shop.example.com")
		}
		return nil
	}
}

// Probe is a readiness probe. It runs Command if that is set, and otherwise connects to Port inside the task's sandbox.
type Probe struct {
	Command []string
	Port    uint16
	// Path is the target of an HTTP request, with its query. If it is empty, the probe only connects.
	Path string
}

// probe returns a parser for the value of ReadyLabel.
func probe(to **Probe) func(string) error {
	return func(value string) (err error) {
		value = strings.TrimSpace(value)
		first, _, _ := strings.Cut(value, " ")
		rest, list := strings.CutPrefix(value, "[")
		switch {
		case strings.Contains(first, "://"):
			*to, err = networkProbe(value)
		case strings.HasPrefix(first, ":") || strings.Trim(first, "0123456789") == "":
			err = model.Errorf(model.Invalid, "must be http://:PORT/PATH, tcp://:PORT or a command")
		case list && strings.HasPrefix(strings.TrimSpace(rest), `"`) && strings.HasSuffix(value, "]") && !shellTest(value):
			*to = new(Probe)
			if json.Unmarshal([]byte(value), &(*to).Command) != nil || (*to).Command[0] == "" {
				err = model.Errorf(model.Invalid, `a command in brackets must be a JSON array of strings, such as ["pg_isready", "-q"]`)
			}
		default:
			*to = &Probe{Command: []string{"/bin/sh", "-c", value}}
		}
		return err
	}
}

// shellTest reports whether a value in brackets is the shell's test command rather than JSON.
func shellTest(value string) bool {
	return strings.HasPrefix(value, "[ ") && strings.HasSuffix(value, " ]") && !json.Valid([]byte(value))
}

func networkProbe(value string) (*Probe, error) {
	u, err := url.Parse(value)
	if err != nil || strings.Contains(value, " ") {
		return nil, model.Errorf(model.Invalid, "it is not a valid URL: use http://:PORT/PATH or tcp://:PORT")
	}
	port, _ := strconv.ParseUint(u.Port(), 10, 32) // zero if it is missing
	switch {
	case u.Scheme != "http" && u.Scheme != "tcp":
		return nil, model.Errorf(model.Invalid, "the scheme %s is not supported: use http, tcp or a command", u.Scheme)
	case u.Hostname() != "" || u.User != nil:
		return nil, model.Errorf(model.Invalid, "the probe connects to the task itself: omit the host, as in %s://:8080; the label %s sets "+
			"the Host header", u.Scheme, OptionLabel(ReadyHostOption))
	case port == 0 || port > 65535:
		return nil, model.Errorf(model.Invalid, "the port must be a number from 1 to 65535, as in %s://:8080", u.Scheme)
	case u.Scheme == "http":
		return &Probe{Port: uint16(port), Path: u.RequestURI()}, nil
	case u.RequestURI() != "/":
		return nil, model.Errorf(model.Invalid, "a tcp probe has no path: remove it, or use http")
	}
	return &Probe{Port: uint16(port)}, nil
}
