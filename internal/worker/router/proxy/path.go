package proxy

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// match returns the route for an escaped path, or nil, and the rest of the path after the route's prefix.
//
// ok is false if a server could read the path as one of a guarded route that it does not match literally, as many do
// with //admin, /admin;x, /admin%2Fx or /ADMIN. The same application may serve both routes.
func (s *site) match(path string) (found *route, rest string, ok bool) {
	for _, r := range s.routes {
		if after, matches := cutSegments(path, r.segments); matches {
			found, rest = r, after
			break
		}
	}
	if found == nil {
		return nil, "", true
	}
	var loose readings
	for _, r := range s.routes {
		if r.pool == found.pool || !r.guarded() || len(r.segments) < len(found.segments) {
			continue
		}
		if loose == nil {
			loose = looseReadings(path)
		}
		if loose.below(r.loose) {
			return nil, "", false
		}
	}
	return found, rest, true
}

// readings are the lists of segments that servers could take one path for.
type readings [][]string

// looseReadings returns the readings of an escaped path. Servlet containers remove parameters before they decode, and
// so take /;a%2Fb/admin for /admin.
func looseReadings(path string) readings {
	if !strings.Contains(path, ";") {
		return readings{looseSegments(path)}
	}
	return readings{looseSegments(path), looseSegments(withoutParameters(path))}
}

func withoutParameters(path string) string {
	bare := strings.Split(path, "/")
	for i, segment := range bare {
		bare[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(bare, "/")
}

// spellings returns an escaped path, followed by the normal forms of its other readings. They keep its case.
func spellings(path string) []string {
	list := []string{path}
	if !strings.ContainsAny(path, `%;\`) && !strings.Contains(path, "//") {
		return list
	}
	for _, reading := range []string{unescape(path), unescape(withoutParameters(path))} {
		normal := url.URL{Path: "/" + strings.Join(splitLoosely(reading), "/")}
		if normal.Path != "/" && strings.HasSuffix(withoutParameters(reading), "/") {
			normal.Path += "/"
		}
		if !slices.Contains(list, normal.EscapedPath()) {
			list = append(list, normal.EscapedPath())
		}
	}
	return list
}

func (r readings) below(prefix []string) bool {
	return slices.ContainsFunc(r, func(path []string) bool { return hasSegments(path, prefix) })
}

func hasSegments(path, prefix []string) bool {
	return len(path) >= len(prefix) && slices.Equal(path[:len(prefix)], prefix)
}

// originalPath returns the path of a request as the client has sent it. URL.EscapedPath would decode and encode it again
// if it has a character such as | that should have been escaped, and so turn %2F into a slash.
func originalPath(u *url.URL) string {
	if u.RawPath == "" {
		return u.EscapedPath()
	}
	return escapeDelimiters(u.RawPath)
}

// escapeDelimiters escapes the characters at which a server would end a path or a query that the router has not ended.
func escapeDelimiters(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, " ", "%20"), "#", "%23")
}

// setPath makes a URL's request have an escaped path.
func setPath(u *url.URL, path string) {
	if !strings.HasPrefix(path, "//") { // an opaque one would be taken for a host
		u.Opaque = path
		return
	}
	var escaped []byte
	for _, c := range []byte(path) {
		if c > '~' || strings.IndexByte("\"<>\\^`{|}", c) >= 0 {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	u.Path, u.RawPath = unescape(path), string(escaped)
}

// cutSegments removes the given decoded segments from the start of an escaped path.
func cutSegments(path string, segments []string) (rest string, ok bool) {
	for _, want := range segments {
		if path == "" {
			return "", false
		}
		end := len(path)
		if i := strings.IndexByte(path[1:], '/'); i >= 0 {
			end = i + 1
		}
		if unescape(path[1:end]) != want {
			return "", false
		}
		path = path[end:]
	}
	return path, true
}

func unescape(text string) string {
	if decoded, err := url.PathUnescape(text); err == nil {
		return decoded
	}
	return text
}

func decodedSegments(path string) []string {
	segments := strings.Split(path, "/")[1:]
	for i, s := range segments {
		segments[i] = unescape(s)
	}
	return segments
}

// looseSegments splits an escaped path as the most lenient server would: decoded first, at both kinds of slash, in
// lower case, and without parameters and empty segments.
func looseSegments(path string) []string { return splitLoosely(strings.ToLower(unescape(path))) }

func splitLoosely(decoded string) []string {
	segments := []string{}
	for s := range strings.FieldsFuncSeq(decoded, isSlash) {
		s, _, _ = strings.Cut(s, ";")
		if s != "" {
			segments = append(segments, s)
		}
	}
	return segments
}

func isSlash(r rune) bool { return r == '/' || r == '\\' }

// validPath reports whether a decoded path is absolute and has no NUL byte and no dot segment.
func validPath(path string) bool {
	if !strings.HasPrefix(path, "/") || strings.IndexByte(path, 0) >= 0 {
		return false
	}
	if !strings.Contains(path, "/.") && !strings.Contains(path, `\.`) {
		return true
	}
	for s := range strings.FieldsFuncSeq(path, isSlash) {
		s, _, _ = strings.Cut(s, ";")
		if s == "." || s == ".." {
			return false
		}
	}
	return true
}
