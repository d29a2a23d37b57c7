package routes

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxHeaderBytes limits the names and values of a service's response headers together.
const maxHeaderBytes = 16 << 10

var headerName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,99}$`)

// checkHeaderName rejects names that are invalid, or on which the transfer of a message depends.
func checkHeaderName(name string) error {
	if !headerName.MatchString(name) {
		return fmt.Errorf("%.60q is not a header name: use up to 100 letters, digits, hyphens and underscores", name)
	}
	switch strings.ReplaceAll(strings.ToLower(name), "_", "-") {
	case "connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "proxy-connection", "te", "trailer", "upgrade",
		"transfer-encoding", "content-length", "content-encoding", "content-range", "host", "expect", "sec-websocket-accept":
		return fmt.Errorf("the header %s controls how a message is transferred, and cannot be changed: remove it", name)
	}
	return nil
}

// readHeader reads the label for one response header.
func readHeader(s *Spec, name, value string) error {
	if err := checkHeaderName(name); err != nil {
		return err
	}
	if strings.ContainsFunc(value, unicode.IsControl) || !utf8.ValidString(value) {
		return errors.New("its value must be one line of text: in YAML, fold a long one with >-")
	}
	name = strings.ToLower(name)
	if _, repeated := s.Headers[name]; repeated {
		return errors.New("another label names the same header in a different case: remove one of them")
	}
	if s.Headers == nil {
		s.Headers = map[string]string{}
	}
	s.Headers[name] = value
	size := 0
	for name, value := range s.Headers {
		size += len(name) + len(value)
	}
	if len(s.Headers) > maxEntries || size > maxHeaderBytes {
		return fmt.Errorf("a service can set %d headers with %d bytes in total: remove or shorten some", maxEntries, maxHeaderBytes)
	}
	return nil
}
