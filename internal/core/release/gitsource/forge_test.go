package gitsource_test

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

func TestCommitURL(t *testing.T) {
	const id = "3f2a91c0"
	for repository, want := range map[string]string{
		"https://token:secret@github.com/acme/shop.git":  "https://github.com/acme/shop/commit/" + id,
		"git@github.com:acme/shop.git":                   "https://github.com/acme/shop/commit/" + id,
		"ssh://git@ssh.github.com:443/acme/shop":         "https://github.com/acme/shop/commit/" + id,
		"git@gitlab.com:acme/web/shop.git":               "https://gitlab.com/acme/web/shop/-/commit/" + id,
		"https://git.test:3000/acme/shop.git/?token=x#y": "https://git.test:3000/acme/shop/commit/" + id,
		"ssh://git@git.test:2222/acme/shop.git":          "https://git.test/acme/shop/commit/" + id,
		"git@bitbucket.org:acme/shop.git":                "https://bitbucket.org/acme/shop/commits/" + id,
		"https://git.test/scm/acme/shop.git":             "https://git.test/projects/acme/repos/shop/commits/" + id,
		"ssh://git@bitbucket.test:7999/acme/shop.git":    "https://bitbucket.test/projects/acme/repos/shop/commits/" + id,
		"https://acme@dev.azure.com/acme/web/_git/shop":  "https://dev.azure.com/acme/web/_git/shop/commit/" + id,
		"git@ssh.dev.azure.com:v3/acme/Our%20web/shop":   "https://dev.azure.com/acme/Our%20web/_git/shop/commit/" + id,
		`git@git.test:acme/"><img>`:                      "https://git.test/acme/%22%3E%3Cimg%3E/commit/" + id,
		"git@server.test:/srv/shop.git":                  "",
		"git@server.test:shop.git":                       "",
		"ssh://git@server.test/srv/git/shop.git":         "",
		"https://git.test/acme/../shop":                  "",
		"javascript://git.test/acme/shop":                "",
		"":                                               "",
	} {
		if got := gitsource.CommitURL(&skepv1.GitSource{Url: repository}, id); got != want {
			t.Errorf("%s: got %q, want %q", repository, got, want)
		}
	}
	if got := gitsource.CommitURL(&skepv1.GitSource{Url: "https://git.test/acme/shop"}, "../../logout"); got != "" {
		t.Errorf("what is no commit has the address %s", got)
	}
}
