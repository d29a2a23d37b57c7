package install

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// guideVariables are what the guide asks its reader to fill in.
const guideVariables = "RELEASE=http://releases.test SITE=blog.test WEBHOOK=http://hooks.test/ops\n"

// TestGuide runs the guide in order, on a laptop that has neither docker nor a node, and that reaches three servers over
// SSH. It then deploys the compose file of the README.
//
// With SKEP_GUIDE_HOSTS=DURATION, it only provides the empty hosts for that long, for a person to follow the guide.
func TestGuide(t *testing.T) {
	needPackageTools(t)
	t.Parallel()
	h := startHosts(t, makeRelease(t))
	if d, err := time.ParseDuration(os.Getenv("SKEP_GUIDE_HOSTS")); err == nil {
		t.Logf("to log in to the laptop: %s\nthen set: %s", strings.Join(h.ssh(), " "), guideVariables)
		time.Sleep(d)
		return
	}
	script, compose, words := guideVariables, "", 0
	for _, page := range guidePages(t) {
		text := readFile(t, page)
		words += len(strings.Fields(text))
		script += scriptOf(t, text, &compose)
	}
	if words > 5000 {
		t.Errorf("the guide has %d words, more than 5,000", words)
	}
	script += `! skep up; ! SKEP_HOST= skep ls; ! skep -H ssh://nobody@server1 ls; ! skep promote server2
		echo x | skep secret create token; skep secret ls; skep secret rm token
`
	// The commands can be repeated, and a server without Skep gets it from a directory of the laptop.
	script += `skep nodes init ssh://root@server1; skep nodes add ssh://root@server2 --manager
		ssh server3 'skep down --keep-data=false && dpkg -r skep'; for i in {1..30}; do skep nodes rm -y server3 && break; sleep 1; done
		! skep nodes add ssh://root@server3
		mkdir ~/dist; cd ~/dist; curl -fsSO $RELEASE/SHA256SUMS -O $RELEASE/install.sh; curl -fsSO $RELEASE/$(grep -o 'skep_.*deb' SHA256SUMS)
		skep nodes add ssh://root@server3 --from .; skep rm blog
		ssh server3 ip rule add ipproto udp dport 4789 blackhole; ! skep nodes add ssh://root@server3
		ssh server3 ip rule del ipproto udp dport 4789 blackhole; skep nodes add ssh://root@server3 --manager
		skep net check || true; ! skep nodes init ssh://root@server1 -- --internet
`
	script += "export DB_PASSWORD=x; mkdir ~/readme; cd ~/readme\n"
	script += scriptOf(t, readFile(t, "../../README.md"), &compose)
	out, err := h.onLaptop(t, script)
	t.Log(out)
	if err != nil {
		t.Fatal(err)
	}
	rest := out
	for _, want := range []string{
		"Nothing is wrong.", "WordPress &rsaquo; Installation", "3 of 3 reachable", "takes new tasks again",
		"WordPress &rsaquo; Installation",
		"Raise the memory limit", "rolled back", `"stack": "blog"`, "   Release from CI   ", "is valid until",
		"are revoked", "is down",
		"Nothing is wrong.", "needs Linux", "no swarm is selected", "connect to ssh://server1: Permission denied",
		"skep nodes promote server2", "removed secret token",
		"already in a swarm", "server2 is a manager", "give --from", "uploading skep_", "server3 is a worker",
		"does not work yet", "4789", "server3 is a manager", "no port is published", "`skep up` failed on the server",
		"route https://blog.localhost",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("the output lacks %q in its place", want)
		}
		rest = after
	}
	for deadline := time.After(10 * time.Second); ; {
		select {
		case message := <-h.messages:
			if strings.Contains(message, "test") {
				return
			}
		case <-deadline:
			t.Fatal("the webhook got no test message")
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// guidePages returns the paths of the guide's pages, in the order of the index.
func guidePages(t *testing.T) (paths []string) {
	t.Helper()
	for _, link := range regexp.MustCompile(`(?m)^\d+\. .*?\((guide/.*?\.md)\)`).FindAllStringSubmatch(readFile(t, "../../docs/README.md"), -1) {
		paths = append(paths, "../../docs/"+link[1])
	}
	if all, _ := filepath.Glob("../../docs/guide/*.md"); len(all) != len(paths) {
		t.Fatalf("the index lists %d of the %d pages of the guide", len(paths), len(all))
	}
	return paths
}

// scriptOf turns the blocks of a page into a script. It runs those marked sh. One marked yaml replaces the text of
// compose.yaml, and one marked diff edits it. A block after the comment "fails" must fail, and one after "eventually" is
// repeated until it prints the comment's text.
func scriptOf(t *testing.T, page string, compose *string) string {
	t.Helper()
	var script strings.Builder
	for _, block := range regexp.MustCompile("(?ms)^(?:<!-- (\\w+):? ?([^\n]*?) ?-->\n)?```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(page, -1) {
		comment, awaited, kind, text := block[1], block[2], block[3], block[4]
		switch {
		case comment == "example":
		case kind == "yaml" || kind == "diff":
			if kind == "diff" {
				text = patched(t, *compose, text)
			}
			*compose = text
			fmt.Fprintf(&script, "cat >compose.yaml <<'END'\n%sEND\n", text)
		case kind != "sh":
		case comment == "fails":
			fmt.Fprintf(&script, "cat <<'END'\n$ %sEND\nif %sthen exit 1; fi\n", text, text)
		case comment == "eventually":
			fmt.Fprintf(&script, "for i in {1..120}; do out=$({ %s} 2>&1) || true; [[ $out == *'%s'* ]] && break; sleep 1; done; echo \"$out\"\n"+
				"[[ $out == *'%[2]s'* ]]\n", text, awaited)
		default:
			fmt.Fprintf(&script, "cat <<'END'\n$ %sEND\n%[1]s", text)
		}
	}
	return script.String()
}

// patched applies a diff without line numbers, whose hunks are separated by lines that begin with @@.
func patched(t *testing.T, text, diff string) string {
	t.Helper()
	for _, hunk := range regexp.MustCompile(`(?m)^@@.*\n`).Split(diff, -1) {
		var before, after strings.Builder
		for line := range strings.Lines(hunk) {
			if line[0] != '+' {
				before.WriteString(line[1:])
			}
			if line[0] != '-' {
				after.WriteString(line[1:])
			}
		}
		if n := strings.Count(text, before.String()); hunk != "" && n != 1 {
			t.Fatalf("compose.yaml has this text %d times:\n%s", n, before.String())
		}
		text = strings.Replace(text, before.String(), after.String(), 1)
	}
	return text
}
