package projectfiles_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

func sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", "umask 022; "+script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// server keeps the state between deployments.
type server struct {
	state projectfiles.State
	// written has what tasks have written to volumes, by the paths in the project.
	written files
}

func (s *server) list(volume, name string, o client.ListingOptions) *skepv1.VolumeListing {
	record, digests := s.state.Records[volume], map[string][]byte{}
	for _, f := range record.GetFiles() {
		digests[f.GetPath()] = f.GetDigest()
	}
	for file, text := range s.written {
		digests[file] = projectvolumes.Digest([]byte(text), "")
	}
	listing, dir := &skepv1.VolumeListing{Missing: name != "", Mode: 0o755}, path.Join(record.GetPath(), name)
	for _, file := range slices.Sorted(maps.Keys(digests)) {
		rel, _ := filepath.Rel(dir, file)
		if hostpath.Within(dir, file) && !slices.ContainsFunc(o.Exclude, func(x string) bool { return hostpath.Within(x, rel) }) {
			listing.Missing, listing.Files = false, append(listing.Files, &skepv1.ProjectFile{Path: rel, Digest: digests[file]})
		}
	}
	return listing
}

// deploy deploys the current checkout, and returns its warnings with their codes.
func (s *server) deploy(t *testing.T, stack *compose.Stack) (warnings string, _ error) {
	s.state.List = s.list
	plan, err := projectfiles.New(t.Context(), stack, s.state)
	if err != nil {
		return "", err
	}
	plan.Apply()
	next := deployed(stack)
	next.Records, next.Checkout = map[string]*skepv1.ProjectVolume{}, s.state.Checkout
	maps.Copy(next.Volumes, s.state.Volumes)
	maps.Copy(next.Records, s.state.Records)
	for _, r := range plan.Records() {
		next.Records[r.GetName()] = r
	}
	s.state = next
	for _, w := range plan.Warnings() {
		warnings += fmt.Sprintln(w.Code, w.Message())
	}
	return warnings, nil
}

// firstRelease commits a project and deploys it.
func firstRelease(t *testing.T, mounts string, f files) *server {
	t.Helper()
	s, stack := new(server), load(t, mounts, f)
	sh(t, "printf 'local*\\r\\n' >.gitignore; git init -q; git add -A")
	_, err := s.deploy(t, stack)
	check(t, err)
	return s
}

// wantStable checks that deploying again changes nothing, and needs no consent.
func (s *server) wantStable(t *testing.T, mounts string) {
	t.Helper()
	before := s.state.Services
	warnings, err := s.deploy(t, reload(t, mounts))
	if diff := cmp.Diff(before, s.state.Services); diff != "" || err != nil || strings.Contains(warnings, string(warning.VolumeBecomesCopy)) {
		t.Errorf("the same files again: %v\n%s%s", err, warnings, diff)
	}
}

func TestSecondRelease(t *testing.T) {
	one, upload := files{"c/f": "1"}, files{"c/up/photo": "x"}
	const (
		seeded, copied = "/a volume s_c; s_c.seed1", "/a tmpfs ro; /a/f config s_c--f 444"
		split          = "./c:/a | ./c: copy, ./c/up: volume"
	)
	for name, c := range map[string]struct {
		before         string
		had, written   files
		change, mounts string
		want, warning  string
	}{
		"other modes":             {"./c:/a", one, nil, "chmod 775 c; chmod 600 c/f", "./c:/a", seeded, ""},
		"ignored file":            {"./c:/a", one, nil, "echo >c/local", "./c:/a", seeded, `files-skipped .*\(./c/local\)`},
		"ignored database":        {"./c:/a", one, nil, "mkdir c/local; touch c/local/ibdata1", "./c:/a", seeded, "files-skipped"},
		"change beside it":        {"./c:/a", one, nil, "mkdir c/local; touch c/local/ibdata1; echo >c/f", "./c:/a", "c/f has changed", ""},
		"clean checkout":          {"./c:/a", files{"c/f": "1", "c/local": "x"}, nil, "rm c/local", "./c:/a", seeded, ""},
		"large new file":          {"./c:/a", one, nil, "truncate -s 3M c/big", "./c:/a", "cannot be compared", ""},
		"declared":                {"./c:/a", one, nil, "echo >c/f", "./c:/a | ./c: volume", seeded, ""},
		"stale elsewhere":         {"./c:/a", one, nil, "echo >c/f", "./c:/a, ./c/f:/b:ro", "c/f has changed", ""},
		"ro, unwritten":           {"./c:/a", one, nil, "echo >c/f", "./c:/a:ro", copied, ""},
		"ro, began empty":         {"./c:/a", nil, nil, "mkdir c; echo >c/f", "./c:/a:ro", copied, ""},
		"ro, written":             {"./c:/a", one, upload, "", "./c:/a:ro", copied, "volume-becomes-copy .*./c/up/photo"},
		"scratch, written":        {"./c:/a", one, upload, "", "./c:/a | ./c: scratch", "/run/skep/scratch/a/01 secret s_c.scratch1", "volume-becomes-copy"},
		"uploads stay":            {"./c:/a", one, upload, "", split, copied + "; /a/up volume s_c up; s_c.seed1", ""},
		"no uploads yet":          {"./c:/a", one, nil, "", split, copied + "; /a/up volume s_c--up", ""},
		"entry removed":           {split, one, upload, "", "./c:/a | ./c: copy", "add `./c/up: volume`", ""},
		"new file mounted":        {"./c:/a", one, nil, "echo >c/local", "./c:/a, ./c/local:/b", "does not have this file", ""},
		"file appears":            {"./settings:/a", nil, nil, "echo >settings", "./settings:/a", "/a config s_settings 444", ""},
		"late mode":               {"./c:/a", one, nil, "", `./c:/a | ./c: {as: volume, mode: "0777"}`, seeded, "has the mode 0755"},
		"stays a secret":          {"./f:/a", files{"f": "private"}, nil, "chmod 644 f", "./f:/a", "/a secret s_f", ""},
		"secret from seed":        {"./c:/a", files{"c/f": "private"}, nil, "chmod 644 c/f", "./c:/a:ro", "/a tmpfs ro; /a/f secret s_c--f", ""},
		"renamed by case":         {"./c:/a:ro", one, nil, "mv c/f c/F", "./c:/a:ro", "/a tmpfs ro; /a/F config s_c--f 444", ""},
		"last file removed":       {"./c:/a.d", one, nil, "rm -r c", "./c:/a.d", "/a.d tmpfs ro", "files-missing"},
		"ignored key":             {"./local.key:/a", files{"local.key": "x"}, nil, "rm local.key", "./local.key:/a", "/a secret s_local.key", "keeps the content"},
		"ignored in a copy":       {"./c:/a:ro", files{"c/f": "1", "c/local": "x"}, nil, "rm c/local", "./c:/a:ro", copied, "lose ./c/local"},
		"and its entry":           {"./c:/a:ro", files{"c/f": "1", "c/local": "x"}, nil, "rm c/local", "./c:/a:ro | ./c/local: copy", copied + "; /a/local config s_c--local 444", "keeps the content"},
		"covers a writer":         {"./c:/a, ./c/f:/b:ro", one, files{"c/f": "x"}, "", "./c:/a, ./c/f:/b:ro | ./c/f: copy", "/a volume s_c; /a/f config s_c--f 444; /b config s_c--f 444; s_c.seed1", "volume-becomes-copy"},
		"copy becomes writable":   {"./c:/a | ./c/f: copy", one, nil, "echo >c/f", "./c:/a | ./c/f: volume", "/a volume s_c; /a/f volume s_c--f f; s_c--f.seed1; s_c.seed1", ""},
		"secret from scratch":     {"./f:/a | ./f: scratch", files{"f": "private"}, nil, "chmod 644 f", "./f:/a", "/a secret s_f", ""},
		"uncovers a removed file": {"./c:/a | ./c: volume, ./c/f: copy", one, nil, "rm c/f", "./c:/a | ./c: volume", seeded, "`skep exec s_web rm /a/f`"},
		"uncovers an old file":    {"./c:/a | ./c: volume, ./c/f: scratch", one, nil, "echo >c/f", "./c:/a | ./c: volume", seeded, "c/f goes back to what"},
		"uncovers the same file":  {"./c:/a | ./c/f: copy", one, nil, "", "./c:/a", seeded, ""},
		"ignored, never deployed": {"./c:/a", one, nil, "", "./local.key:/k", "in a directory that has it", ""},
		"removed file":            {"./f:/a", files{"f": "x"}, nil, "rm f", "./f:/a", "the stack has its files", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := firstRelease(t, c.before, c.had)
			s.written = c.written
			sh(t, c.change+"\ngit add -A")
			stack := reload(t, c.mounts)
			warnings, err := s.deploy(t, stack)
			if err != nil {
				expect(t, err.Error(), c.want)
				return
			}
			expect(t, mounted(stack), c.want)
			if (warnings == "") != (c.warning == "") || !regexp.MustCompile(c.warning).MatchString(warnings) {
				t.Errorf("warnings %q, want %q", warnings, c.warning)
			}
			s.wantStable(t, c.mounts)
		})
	}
}

// TestAdviceForSkippedChanges follows each choice. Only those that say so may hide data.
func TestAdviceForSkippedChanges(t *testing.T) {
	for name, c := range map[string]struct {
		written       files
		change, first string
	}{
		"changed":               {files{"c/state": "x"}, "echo >c/f", "./c/f: copy"},
		"made executable":       {nil, "chmod +x c/f", "./c/f: copy"},
		"added":                 {nil, "echo >c/002.sql", "./c: copy"},
		"added beside state":    {files{"c/state": "x"}, "echo >'c/a: b'", `"./c/a: b": copy`},
		"changed by both":       {files{"c/f": "x"}, "echo >c/f", "./c: volume"},
		"removed, with uploads": {files{"c/up/1/a": "x", "c/up/2/b": "x"}, "rm c/f", "./c: copy, ./c/up: volume"},
		"link":                  {files{"c/state": "x"}, "ln -s f c/l", "./c: copy, ./c/state: volume"},
	} {
		t.Run(name, func(t *testing.T) {
			s := firstRelease(t, "./c:/a", files{"c/f": "1", "c/g": "1"})
			s.written = c.written
			sh(t, c.change+"; git add -A")
			_, err := s.deploy(t, reload(t, "./c:/a"))
			var entries, effects []string
			for _, m := range regexp.MustCompile(`(?m)^  (.*: (?:copy|volume))   +(.*)$`).FindAllStringSubmatch(fmt.Sprint(err), -1) {
				if strings.HasPrefix(m[2], "(together") {
					entries[len(entries)-1] += ", " + m[1]
				} else {
					entries, effects = append(entries, m[1]), append(effects, m[2])
				}
			}
			if len(entries) == 0 || entries[0] != c.first || strings.Contains(effects[0], "hides") {
				t.Fatalf("the first advice is not %s:\n%v", c.first, err)
			}
			for i, choice := range entries {
				trial := *s
				warnings, err := trial.deploy(t, reload(t, "./c:/a |"+choice))
				if err != nil || strings.Contains(warnings, string(warning.VolumeBecomesCopy)) != strings.Contains(effects[i], "hides") {
					t.Errorf("%s (%s): %v\n%s", choice, effects[i], err, warnings)
				}
				trial.wantStable(t, "./c:/a |"+choice)
			}
		})
	}
}

func TestRemovingTheEntryOfASubpathNeedsConsent(t *testing.T) {
	s := firstRelease(t, "./c:/a", files{"c/f": "1"})
	s.written = files{"c/up/photo": "x"}
	_, err := s.deploy(t, reload(t, "./c:/a | ./c: copy, ./c/up: volume"))
	check(t, err)
	if warnings, err := s.deploy(t, reload(t, "./c:/a | ./c: copy")); !strings.Contains(warnings, "volume-becomes-copy ./c/up") {
		t.Errorf("%v\n%s", err, warnings)
	}
}

func TestFormerVolumeDoesNotCoverANewerOne(t *testing.T) {
	s := firstRelease(t, "./c:/a", files{"c/f": "1"})
	_, err := s.deploy(t, reload(t, "./c:/a | ./c: copy, ./c/up: volume"))
	check(t, err)
	_, err = s.deploy(t, reload(t, "./c:/a"))
	expect(t, fmt.Sprint(err), "add `./c/up: volume`")
}

func TestRemovalOfAFileThatWasTrackedLater(t *testing.T) {
	s := new(server)
	_, err := s.deploy(t, load(t, "./c:/a", files{"c/f": "1"}))
	check(t, err)
	sh(t, "git init -q; git add -A")
	s.wantStable(t, "./c:/a")
	sh(t, "git rm -qf c/f")
	_, err = s.deploy(t, reload(t, "./c:/a"))
	expect(t, fmt.Sprint(err), "c/f has changed")
}

func TestChangeIsFoundInEveryKindOfCheckout(t *testing.T) {
	for script, fails := range map[string]bool{
		"echo damaged >.git/index": true, "git update-index --split-index": true,
		"mv .git ../store; echo gitdir: ../store >.git": true, "rm -rf .git; git init -q --object-format=sha256; git add -A": true,
		"rm -rf .git; git init -q ..; git add -A": true, "rm -rf .git": false, "rm -rf .git; git init -q ..": false,
	} {
		s := firstRelease(t, "./c:/a", files{"c/f": "1"})
		s.state.Services = nil // the stack was removed
		sh(t, "echo >c/f; "+script)
		if warnings, err := s.deploy(t, reload(t, "./c:/a")); fails != (err != nil) || !strings.Contains(fmt.Sprint(warnings, err), "./c/f") {
			t.Errorf("%s: %v\n%s", script, err, warnings)
		}
	}
}

func TestIgnoredFilesAreThoseOfGit(t *testing.T) {
	load(t, "./c:/a", files{".gitignore": "# c.key\n/top.key\n*.pem\n!public.pem\ntls/\nc/deep/*.key\nfile.key/\n", "c/.gitignore": "own.key"})
	sh(t, "git init -q; git add -A")
	for name := range strings.FieldsSeq("c.key top.key c/top.key a.pem c/d/a.pem c/public.pem c/tls/x/a.key c/deep/a.key own.key c/d/own.key file.key") {
		got, _ := convert(t, reload(t, "./"+name+":/a"), projectfiles.State{})
		if want := exec.Command("git", "check-ignore", name).Run() == nil; strings.Contains(got, "git ignores it") != want {
			t.Errorf("git ignores %s: %t, but: %s", name, want, got)
		}
	}
}

func TestFilesElsewhereInTheCommit(t *testing.T) {
	for _, c := range []struct{ mounts, watched, want string }{
		{"../nginx/f:/a", "project nginx", "config s_nginx--f-"},
		{"../nginx:/a:ro", "", "config s_nginx--f-"},
		{"../nginx/f:/a", "project", "--watch nginx"},
		{"./link:/a", "project", "--watch nginx"},
		{"../data:/a", "project", "volume s_data-"},
		{"..:/a", "", "the whole project"},
		{"../../../../../../../etc:/a", "", "files outside"},
	} {
		stack := load(t, c.mounts, files{"../nginx/f": "x", "link": "->../nginx/f"})
		got, _ := convert(t, stack, projectfiles.State{Checkout: projectfiles.Checkout{Root: filepath.Dir(stack.Dir), Watched: strings.Fields(c.watched)}})
		expect(t, got, c.want)
	}
}

func TestSeedAttributes(t *testing.T) {
	stack := load(t, `./c:/a | ./c/new: {as: volume, mode: "0660", owner: "0:33"}`, files{"c/f": "private", "c/l": "->f", "c/out": "->../g", "g": "x"})
	sh(t, "chmod 1777 c")
	convert(t, stack, projectfiles.State{})
	var got []string
	r := tar.NewReader(bytes.NewReader(stack.Secrets[0].Spec.Data))
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		got = append(got, fmt.Sprintf("%s %o %s:%s>%s", h.Name, h.Mode, h.Uname, h.Gname, h.Linkname))
	}
	if diff := cmp.Diff([]string{". 1777 :>", "f 600 :>", "l 777 :>f", "out 644 :>", "new 770 0:33>"}, got); diff != "" {
		t.Error(diff)
	}
	if target := stack.Services[0].Spec.TaskTemplate.ContainerSpec.Secrets[0].File.Name; path.Base(target) != "01.v2" {
		t.Errorf("an old node would get the seed %s", target)
	}
}

func TestBadEntries(t *testing.T) {
	load(t, "./c:/a", nil)
	for entries, want := range map[string]string{
		"{./x: copy}": "no service mounts", "{/a: copy}": "no service mounts", "{./c: kopy}": "write copy, volume or scratch",
		"{./c: {as: copy, mode: 600}}": "in quotes", "{./c: {as: copy, owner: www}}": "must be numeric", "[./c]": "or entries such as",
		"{./c: {as: copy, user: 1}}": `"user" is not a key`, "{./c: copy, c: volume}": "the same path",
		"copy}\ninclude: [other.yaml]\nx-rest: {": "an included file cannot have entries",
	} {
		check(t, os.WriteFile("other.yaml", []byte("x-skep: {files: {./c: copy}}"), 0o644))
		check(t, os.WriteFile("compose.yaml", []byte("services: {web: {image: a, volumes: [./c:/a]}}\nx-skep: {files: "+entries+"}"), 0o644))
		_, err := compose.Load(t.Context(), compose.Options{Name: "s"})
		expect(t, fmt.Sprint(err), want)
	}
}

func TestEntriesOfTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/use/project-files.md")
	check(t, err)
	load(t, "./www:/w, ./config:/c, ./conf.d:/d, ./acme.json:/a, ./tls.key:/k", files{"www/i": "x", "config/app.yml": "x", "acme.json": "", "tls.key": "k"})
	check(t, os.WriteFile("compose.override.yaml", regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1], 0o644))
	stack, err := compose.Load(t.Context(), compose.Options{Name: "s"})
	check(t, err)
	got, _ := convert(t, stack, projectfiles.State{})
	expect(t, got, "/a volume s_acme.json acme.json; /c volume s_config; /c/app.yml config s_config--app.yml 444; /k secret s_tls.key; "+
		"/run/skep/scratch/d/01 secret s_conf.d.scratch1; /w tmpfs ro; /w/i config s_www--i 444; /w/uploads volume s_www--uploads; "+
		"s_acme.json.seed1; s_config.seed1; s_www--uploads.seed1")
}
