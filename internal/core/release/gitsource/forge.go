package gitsource

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// This file derives the web address of a commit from the URL of its repository.

var commitPattern = regexp.MustCompile(`^[0-9a-f]{7,64}$`)

// CommitURL returns the page of a commit at the forge of a source, without credentials. It is "" if there seems to be
// none. An unknown host gets the form that GitHub, Gitea and Forgejo use, and that GitLab accepts.
func CommitURL(s *skepv1.GitSource, commit string) string {
	host, path := webLocation(s)
	parts := strings.Split(strings.TrimSuffix(strings.Trim(path, "/"), ".git"), "/")
	isUnusable := func(part string) bool { return part == "" || part == "." || part == ".." }
	if host == "" || !commitPattern.MatchString(commit) || len(parts) < 2 || slices.ContainsFunc(parts, isUnusable) {
		return ""
	}
	page, last := "commit", len(parts)-1
	switch isAzureSSH := host == "ssh.dev.azure.com" || host == "vs-ssh.visualstudio.com"; {
	case isAzureSSH && len(parts) == 4: // v3/ORGANIZATION/PROJECT/REPOSITORY
		host, parts = "dev.azure.com", []string{parts[1], parts[2], "_git", parts[3]}
	case host == "ssh.github.com":
		host = "github.com"
	case host == "bitbucket.org", host == "altssh.bitbucket.org":
		host, page = "bitbucket.org", "commits"
	case strings.Contains(host, "gitlab"):
		host, page = strings.TrimPrefix(host, "altssh."), "-/commit"
	case !UsesSSH(s) && last >= 2 && parts[last-2] == "scm": // Bitbucket Data Center
		page, parts = "commits", slices.Concat(parts[:last-2], []string{"projects", parts[last-1], "repos", parts[last]})
	case UsesSSH(s) && len(parts) != 2: // a directory on a server
		return ""
	case UsesSSH(s) && strings.Contains(host, "bitbucket"):
		page, parts = "commits", []string{"projects", parts[0], "repos", parts[1]}
	}
	return (&url.URL{Scheme: "https", Host: host, Path: "/" + strings.Join(parts, "/") + "/" + page + "/" + commit}).String()
}

// webLocation returns the host at which a browser would find a repository, and its path. The host is "" if there is none.
func webLocation(s *skepv1.GitSource) (host, path string) {
	if match := scpPattern.FindStringSubmatch(s.GetUrl()); match != nil && !strings.Contains(s.GetUrl(), "://") {
		if path, err := url.PathUnescape(match[3]); err == nil && !strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "~") {
			return strings.ToLower(match[2]), path
		}
		return "", ""
	}
	switch u, err := url.Parse(s.GetUrl()); {
	case err != nil:
	case u.Scheme == "https":
		return strings.ToLower(u.Host), u.Path
	case u.Scheme == "ssh" && !strings.HasPrefix(u.Path, "/~"):
		return strings.ToLower(strings.TrimSuffix(u.Host, ":"+u.Port())), u.Path
	}
	return "", ""
}
