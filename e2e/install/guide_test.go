package install

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// variables sets what the guide asks its reader to fill in.
func (h *hosts) variables() string {
	return "RELEASE=http://releases.test SITE=notes.test WEBHOOK=http://hooks.test/ops REPO=ssh://root@10.99.0.10:2222/srv/notes.git " +
		fmt.Sprintf("BUCKET=%s KEY_ID=%s KEY_SECRET=%s\n", h.bucket, harness.S3KeyID, harness.S3SecretKey)
}

// afterGuide tries mistakes and repetitions on the two managers that the guide leaves. It ends without a swarm.
const afterGuide = `
export SKEP_HOST=ssh://root@server2
fails() { if "$@"; then echo "succeeded: $*"; exit 1; fi; }
fails skep up; SKEP_HOST= fails skep ls; fails skep -H ssh://nobody@server2 ls; fails skep promote server3
echo x | skep secret create token; skep secret ls; skep secret rm token

# Production still builds and migrates without its first server.
echo 'ALTER TABLE notes ADD author text' >migrations/003-author.sql
git add .; git commit --message "Add authors"; git push origin main:production
skep git sync notes; skep exec notes_db psql -U postgres notes -c 'TABLE notes'

# The commands can be repeated, and a server without Skep gets it from a directory of the laptop.
skep nodes init ssh://root@server2; skep nodes add ssh://root@server3 --manager
ssh server1 'skep down --keep-data=false --yes && dpkg -r skep'
fails skep nodes add ssh://root@server1
mkdir ~/dist; cd ~/dist; curl -fsSO $RELEASE/SHA256SUMS -O $RELEASE/install.sh; curl -fsSO $RELEASE/$(grep -o 'skep_.*deb' SHA256SUMS)
skep nodes add ssh://root@server1 --from .
ssh server1 ip rule add ipproto udp dport 4789 blackhole; fails skep nodes add ssh://root@server1
ssh server1 ip rule del ipproto udp dport 4789 blackhole; skep nodes add ssh://root@server1 --manager
skep net check || true; fails skep nodes init ssh://root@server2 -- --internet
for server in server1 server3 server2; do ssh $server skep down --keep-data=false --yes; done
unset SKEP_HOST; mkdir ~/readme; cd ~/readme
`

// TestGuide runs the guide in order, on a laptop that has neither docker nor a node, and that reaches three servers over
// SSH. It then starts again with the README.
//
// With SKEP_GUIDE_HOSTS=DURATION, it only provides the empty hosts for that long, for a person to follow the guide.
func TestGuide(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPackageTools(t)
	if _, err := exec.LookPath("weed"); err != nil {
		t.Skip("needs SeaweedFS from conda-forge")
	}
	t.Parallel()
	h := startHosts(t, makeRelease(t))
	if d, err := time.ParseDuration(os.Getenv("SKEP_GUIDE_HOSTS")); err == nil {
		t.Logf("to log in to the laptop: %s\nthen set: %s", strings.Join(h.ssh(), " "), h.variables())
		time.Sleep(d)
		return
	}
	script, compose := h.variables(), ""
	for _, page := range guidePages(t) {
		script += scriptOf(t, readFile(t, page), &compose)
	}
	script += afterGuide
	script += scriptOf(t, readFile(t, "../../README.md"), &compose)
	out, err := h.onLaptop(t, script)
	t.Log(out)
	if err != nil {
		t.Fatal(err)
	}
	rest := out
	for _, want := range []string{
		"Nothing is wrong.", "Notes\n- Buy honey", "applied 001-notes.sql", "Notes\n- Buy honey", "Our notes", "Add a title and dates",
		"rolled back", "DELETE 1", "Our notes\n- Buy honey", "3 of 3 reachable", `"stack": "staging"`, "is valid until", "are revoked",
		"Rename the page", "is down", "Nothing is wrong.", "takes new tasks again", "Team notes\n- Buy honey", "removed node server1",
		"needs Linux", "no swarm is selected", "connect to ssh://server2: Permission denied", "skep nodes promote server3",
		"removed secret token", "| author", "Buy honey",
		"already in a swarm", "server3 is a manager", "give --from", "uploading skep_", "server1 is a worker",
		"does not work yet", "4789", "server1 is a manager", "`skep up` failed on the server",
		"route https://notes.test", "Nothing is wrong.", "on target offsite",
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
// repeated until it prints the comment's text. After "confirm", the last command gets --yes in place of a user's answer.
func scriptOf(t *testing.T, page string, compose *string) string {
	t.Helper()
	var script strings.Builder
	for _, block := range regexp.MustCompile("(?ms)^(?:<!-- (\\w+):? ?([^\n]*?) ?-->\n)?```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(page, -1) {
		comment, awaited, kind, text := block[1], block[2], block[3], block[4]
		if comment == "confirm" {
			text = strings.TrimSpace(text) + " --yes\n"
		}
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
