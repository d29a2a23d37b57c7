package gitsource

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// The user name of an HTTPS URL is a credential: git hosts accept a token in its place, and nothing distinguishes the two.
// It is stored in the URL, where jobs of all versions expect it, and hidden wherever that is shown.

const (
	httpsPrefix  = "https://"
	hiddenPrefix = httpsPrefix + "***@"
)

// userPattern matches the start of an HTTPS URL, up to the end of its user name.
var userPattern = regexp.MustCompile(httpsPrefix + `[^/\s]+@`)

// isPublicUser reports whether a git host prescribes a user name for all tokens.
func isPublicUser(name string) bool {
	return slices.Contains([]string{"git", "oauth2", "x-access-token", "x-token-auth"}, name)
}

// HideUsers returns a text in which *** replaces the user names of HTTPS URLs.
func HideUsers(text string) string {
	return userPattern.ReplaceAllStringFunc(text, func(start string) string {
		if isPublicUser(start[len(httpsPrefix) : len(start)-1]) {
			return start
		}
		return hiddenPrefix
	})
}

// URLWithoutUser returns the URL of a valid source, without the user name if it uses HTTPS.
func URLWithoutUser(s *skepv1.GitSource) string {
	return userPattern.ReplaceAllLiteralString(s.GetUrl(), httpsPrefix)
}

// PublicSource returns a copy of a source, which may be nil, as users may see it.
func PublicSource(s *skepv1.GitSource) *skepv1.GitSource {
	s = proto.CloneOf(s)
	if s != nil {
		s.Url = HideUsers(s.GetUrl())
	}
	return s
}

// PublicStatus does the same for a status. A job of version 1.0.0 quotes the whole URL in its errors.
func PublicStatus(s *skepv1.GitStatus) *skepv1.GitStatus {
	s = proto.CloneOf(s)
	if s != nil {
		s.FetchError = HideUsers(s.GetFetchError())
	}
	return s
}

// RestoreUser gives a source that a client has read and sent back the user name of the stored one, which may be nil.
func RestoreUser(s, stored *skepv1.GitSource) error {
	rest, isHidden := strings.CutPrefix(s.GetUrl(), hiddenPrefix)
	if !isHidden {
		return nil
	}
	start := userPattern.FindString(stored.GetUrl())
	if start == "" || Server(s) != Server(stored) {
		return model.Invalidf("the URL %s has *** for its user name, but stack %s has stored none for that server: write the name, or remove it",
			s.GetUrl(), s.GetStack())
	}
	s.Url = start + rest
	return nil
}
