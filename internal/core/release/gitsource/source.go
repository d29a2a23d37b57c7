// Package gitsource holds the rules of `skep git`: what a valid source is, the job that follows it, which commits that
// job deploys, and how its state is described. Its functions keep no state and never contact a repository.
package gitsource

import (
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// The default and the bounds of the interval of checks.
const (
	DefaultEvery = time.Minute
	minEvery     = 5 * time.Second
	maxEvery     = 24 * time.Hour
)

var (
	scpPattern     = regexp.MustCompile(`^([\w.+-]+)@(\w[\w.-]*):([^:].*)$`)
	projectPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`)
)

// Records declares the connections of stacks to their repositories, by stack.
func Records() store.Collection[*skepv1.GitRecord] {
	return store.Collection[*skepv1.GitRecord]{Kind: model.GitKind, Description: "the git branch that a stack is deployed from"}
}

// UsesSSH reports whether a valid source is read over SSH, and not over HTTPS.
func UsesSSH(s *skepv1.GitSource) bool { return !strings.HasPrefix(s.GetUrl(), httpsPrefix) }

// Server returns the host and port of a valid source, with its protocol. It is "" for nil.
func Server(s *skepv1.GitSource) string {
	if u, err := url.Parse(s.GetUrl()); err == nil && u.Host != "" {
		return u.Scheme + "://" + u.Host
	}
	if match := scpPattern.FindStringSubmatch(s.GetUrl()); match != nil {
		return "ssh://" + match[2]
	}
	return ""
}

// Normalize validates a source, cleans its paths and sets its defaults.
func Normalize(s *skepv1.GitSource) error {
	if err := CheckStack(s.GetStack()); err != nil {
		return err
	}
	if err := checkURL(s.GetUrl()); err != nil {
		return err
	}
	s.Branch = strings.TrimPrefix(s.GetBranch(), "refs/heads/")
	if strings.ContainsAny(s.GetBranch(), `~^:?*[\`) || strings.ContainsFunc(s.GetBranch(), isBlank) {
		return model.Invalidf("%q is not a name of a branch", s.GetBranch())
	}
	if err := cleanPaths(s); err != nil {
		return err
	}
	for _, profile := range s.GetProfiles() {
		if profile == "" || strings.Contains(profile, ",") || strings.ContainsFunc(profile, isBlank) {
			return model.Invalidf("%.80q is not a name of a profile: give --profile once for each name", profile)
		}
	}
	if s.GetEvery() == nil {
		s.Every = durationpb.New(DefaultEvery)
	}
	switch every := s.GetEvery().AsDuration(); {
	case every < minEvery || every > maxEvery:
		return model.Invalidf("the interval %s must be between %s and %s", every, minEvery, maxEvery)
	case s.GetTimeout().AsDuration() < 0:
		return model.Invalidf("the timeout %s is negative", s.GetTimeout().AsDuration())
	case UsesSSH(s) && s.GetCaCertificates() != "":
		return model.Invalidf("root certificates are for https:// URLs, but %s uses SSH: leave them out", s.GetUrl())
	case !UsesSSH(s) && len(s.GetHostKeys()) > 0:
		return model.Invalidf("host keys are for SSH, but %s uses HTTPS: leave them out", HideUsers(s.GetUrl()))
	}
	return nil
}

// CheckStack refuses a name that the stack of a compose file cannot have, or whose scope would hold the jobs.
func CheckStack(stack string) error {
	switch {
	case !projectPattern.MatchString(stack) || !stackname.Valid(stack):
		return model.Invalidf("%.80q is not a valid name of a stack: use only a-z, 0-9, _ and -", HideUsers(stack))
	case strings.HasPrefix(stack+"_", model.GitJobPrefix):
		return model.Invalidf("the name %s is reserved for the jobs of `skep git`: choose another", stack)
	}
	return nil
}

func isBlank(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }

// checkURL does not quote the URL, which may have a password.
func checkURL(text string) error {
	const forms = "write https://HOST/PATH, ssh://USER@HOST:PORT/PATH or USER@HOST:PATH"
	if strings.ContainsFunc(text, isBlank) {
		return model.Invalidf("the repository's URL has a space or a control character: " + forms)
	}
	if !strings.Contains(text, "://") && scpPattern.MatchString(text) {
		return nil
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || strings.Trim(u.Path, "/") == "" || u.RawQuery+u.Fragment != "" {
		return model.Invalidf("the repository's URL is not valid: " + forms)
	}
	switch _, hasPassword := u.User.Password(); {
	case hasPassword:
		return model.Invalidf("the repository's URL has a password, which every viewer could read: remove it, and use --token-file")
	case u.Scheme != "https" && u.Scheme != "ssh" || !strings.HasPrefix(text, u.Scheme):
		return model.Invalidf("the repository's URL must use HTTPS or SSH, which authenticate the server: " + forms)
	case u.Scheme == "ssh" && u.User.Username() == "":
		return model.Invalidf("the repository's URL names no user, such as git: " + forms)
	}
	return nil
}

func cleanPaths(s *skepv1.GitSource) (err error) {
	s.Path, err = inRepository("", s.GetPath())
	if err != nil {
		return err
	}
	for i, watched := range s.GetWatch() {
		s.Watch[i], err = inRepository("", watched)
		if err != nil {
			return err
		}
	}
	for _, file := range s.GetFiles() {
		if _, err := inRepository(s.GetPath(), file); err != nil {
			return err
		}
	}
	return nil
}

// inRepository returns a path below a directory of the repository relative to its root, which is "".
func inRepository(dir, name string) (string, error) {
	clean := path.Join(".", dir, name)
	if clean == ".." || strings.HasPrefix(clean, "../") || path.IsAbs(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return "", model.Invalidf("%q is not a path in the repository: write it without a leading slash, such as deploy or apps/shop", name)
	}
	return strings.TrimPrefix(path.Clean("/"+clean), "/"), nil
}

// Watched returns the paths whose changes are deployed, or nil for the whole repository.
func Watched(s *skepv1.GitSource) []string {
	paths := append([]string{s.GetPath()}, s.GetWatch()...)
	for _, file := range s.GetFiles() {
		paths = append(paths, path.Join(s.GetPath(), file))
	}
	if slices.Contains(paths, "") {
		return nil
	}
	return paths
}

// SameDeployment reports whether two sources deploy a commit in the same way.
func SameDeployment(a, b *skepv1.GitSource) bool {
	essence := func(s *skepv1.GitSource) *skepv1.GitSource {
		return &skepv1.GitSource{
			Url: s.GetUrl(), Branch: s.GetBranch(), Path: s.GetPath(), Files: s.GetFiles(), Watch: s.GetWatch(), Prune: s.GetPrune(),
			Build: s.GetBuild(), Profiles: s.GetProfiles(),
		}
	}
	return proto.Equal(essence(a), essence(b))
}
