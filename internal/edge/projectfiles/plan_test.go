package projectfiles_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// files describes a checkout. A name that ends in a slash is a directory. Contents that begin with "->" make a symbolic
// link, "|" a pipe, "#!" an executable and "private" a file with the mode 0600.
type files map[string]string

func many(n int) files {
	f := files{}
	for i := range n {
		f[fmt.Sprintf("dir/f%d", i)] = "x"
	}
	return f
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// load returns the stack s, with one service, from a new checkout.
func load(t *testing.T, mounts string, f files) *compose.Stack {
	t.Helper()
	home := t.TempDir()
	t.Setenv("HOME", home)
	dir := filepath.Join(home, "project")
	check(t, os.Mkdir(dir, 0o755))
	t.Chdir(dir)
	for name, text := range f {
		check(t, os.MkdirAll(filepath.Dir(name), 0o755))
		switch {
		case strings.HasSuffix(name, "/"):
		case strings.HasPrefix(text, "->"):
			check(t, os.Symlink(text[2:], name))
		case text == "|":
			check(t, syscall.Mkfifo(name, 0o644))
		case strings.HasPrefix(text, "#!"):
			check(t, os.WriteFile(name, []byte(text), 0o755))
		case text == "private":
			check(t, os.WriteFile(name, []byte(text), 0o600))
		default:
			check(t, os.WriteFile(name, []byte(text), 0o644))
		}
	}
	return reload(t, mounts)
}

// reload is load for the current checkout. The entries of x-skep.files follow the mounts after a bar.
func reload(t *testing.T, mounts string) *compose.Stack {
	t.Helper()
	mounts, entries, _ := strings.Cut(mounts, "|")
	text := "services: {web: {image: a, volumes: [" + mounts + "]}}\nvolumes: {named: {}}\nx-skep: {files: {" + entries + "}}"
	check(t, os.WriteFile("compose.yaml", []byte(text), 0o644))
	stack, err := compose.Load(t.Context(), compose.Options{Name: "s", Env: []string{"HOME=" + os.Getenv("HOME")}})
	check(t, err)
	return stack
}

// mounted describes what the service of a stack mounts, ordered by target.
func mounted(stack *compose.Stack) string {
	c := stack.Services[0].Spec.TaskTemplate.ContainerSpec
	var list []string
	for _, m := range c.Mounts {
		text := fmt.Sprintf("%s %s %s", m.Target, m.Type, m.Source)
		if m.VolumeOptions != nil {
			text += " " + m.VolumeOptions.Subpath
		}
		if m.ReadOnly {
			text += " ro"
		}
		list = append(list, strings.Join(strings.Fields(text), " "))
	}
	for _, r := range c.Configs {
		list = append(list, fmt.Sprintf("%s config %s %o", r.File.Name, r.ConfigName, r.File.Mode))
	}
	for _, r := range c.Secrets {
		if strings.HasPrefix(r.File.Name, volumespec.SeedDir) {
			list = append(list, r.SecretName)
		} else {
			list = append(list, fmt.Sprintf("%s secret %s", r.File.Name, r.SecretName))
		}
	}
	slices.Sort(list)
	return strings.Join(list, "; ")
}

// deployed returns the state after a stack has run, as Skep 1.0 left it: without records of its volumes.
func deployed(stack *compose.Stack) projectfiles.State {
	spec := stack.Services[0].Spec
	state := projectfiles.State{Services: []swarm.Service{{Spec: spec}}, Volumes: map[string]bool{}, Configs: map[string]string{}, Secrets: map[string]string{}}
	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		state.Volumes[m.Source] = true
	}
	for _, c := range stack.Configs {
		state.Configs[c.Spec.Name] = c.Spec.Labels[volumespec.FilesSourceLabel]
	}
	for _, s := range stack.Secrets {
		state.Secrets[s.Spec.Name] = s.Spec.Labels[volumespec.FilesSourceLabel]
	}
	return state
}

// convert converts a stack, and returns its mounts and the warnings, or the error. stored are the swarm's secrets.
func convert(t *testing.T, stack *compose.Stack, state projectfiles.State, stored ...compose.Secret) (result, warnings string) {
	t.Helper()
	state.HasSecrets = func(specs []swarm.SecretSpec) (bool, error) {
		return slices.EqualFunc(specs, stored, func(a swarm.SecretSpec, b compose.Secret) bool { return bytes.Equal(a.Data, b.Spec.Data) }), nil
	}
	state.List = func(string, string, client.ListingOptions) *skepv1.VolumeListing { return nil }
	plan, err := projectfiles.New(t.Context(), stack, state)
	if err != nil {
		return err.Error(), ""
	}
	plan.Apply()
	return mounted(stack), strings.Join(warning.Texts(plan.Warnings()), "\n")
}

// expect compares mounts exactly, and an error by a part.
func expect(t *testing.T, got, want string) {
	t.Helper()
	if isError := !strings.HasPrefix(want, "/"); got != want && (!isError || !strings.Contains(got, want)) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestFirstDeployment(t *testing.T) {
	large := strings.Repeat("x", 900<<10)
	for name, c := range map[string]struct {
		mounts string
		files  files
		want   string
	}{
		"missing directory":   {"./data:/a", nil, "/a volume s_data"},
		"placeholder":         {"./data/db/:/a", files{"data/db/.gitkeep": ""}, "/a volume s_data--db"},
		"PWD":                 {`"${PWD}/data:/a"`, nil, "/a volume s_data"},
		"long syntax":         {"{type: bind, source: data, target: /a}", nil, "/a volume s_data"},
		"home":                {`~/d:/a, "$HOME/d:/b"`, nil, "/a volume s_d-f9130411; /b volume s_d-f9130411"},
		"absolute":            {"/srv/data:/a", nil, "/a bind /srv/data"},
		"file":                {"./a.conf:/a", files{"a.conf": "x"}, "/a config s_a.conf 444"},
		"script":              {"./a.sh:/a", files{"a.sh": "#!"}, "/a config s_a.sh 555"},
		"key":                 {"./a.pem:/a", files{"a.pem": "-----BEGIN EC PRIVATE KEY-----"}, "/a secret s_a.pem"},
		"binary key":          {"./a.p12:/a", files{"a.p12": "x"}, "/a secret s_a.p12"},
		"private file":        {"./a.conf:/a", files{"a.conf": "private"}, "/a secret s_a.conf"},
		"read-only directory": {"./c:/a:ro", files{"c/d/e": "", "c/f/": ""}, "/a tmpfs ro; /a/d/e config s_c--d--e 444; /a/f tmpfs ro"},
		"nothing to read":     {"./c:/a:ro", nil, "/a tmpfs ro"},
		"drop-in directory":   {"./c:/a.d", files{"c/f": "x"}, "/a.d tmpfs ro; /a.d/f config s_c--f 444"},
		"explicit rw":         {"./c:/a.d:rw", files{"c/f": "x"}, "/a.d volume s_c; s_c.seed1"},
		"shipped and written": {"./c:/a, ./c:/b:ro", files{"c/f": large}, "/a volume s_c; /b volume s_c ro; s_c.seed1; s_c.seed2"},
		"nested":              {"./d:/a:ro, ./d/i:/b", nil, "/a volume s_d ro; /b volume s_d i"},
		"covered":             {"./c:/a:ro, named:/a/d", files{"c/d/f": "x"}, "/a tmpfs ro; /a/d volume s_named"},
		"link inside":         {"./l:/a", files{"l": "->f", "f": "x"}, "/a config s_l 444"},

		"declared copy":    {"./c:/a:rw | ./c: copy", files{"c/f": "x"}, "/a tmpfs ro; /a/f config s_c--f 444"},
		"declared volume":  {"./c:/a.d | c/: volume", files{"c/f": "x"}, "/a.d volume s_c; s_c.seed1"},
		"file as volume":   {"./acme.json:/a | ./acme.json: volume", files{"acme.json": ""}, "/a volume s_acme.json acme.json; s_acme.json.seed1"},
		"scratch":          {"./c:/a | ./c: scratch", nil, "/run/skep/scratch/a/01 secret s_c.scratch1"},
		"volume in copy":   {"./c:/a, ./c:/b:ro | ./c: copy, ./c/d/up: volume", nil, "/a tmpfs ro; /a/d/up volume s_c--d--up; /b tmpfs ro; /b/d/up volume s_c--d--up ro"},
		"mount in copy":    {"./c:/a, ./c/up:/b | ./c: copy", nil, "/a tmpfs ro; /a/up volume s_c--up; /b volume s_c--up"},
		"copy in volume":   {"./c:/a | ./c/f: copy", files{"c/f": "x"}, "/a volume s_c; /a/f config s_c--f 444; s_c.seed1"},
		"volume in volume": {"./c:/a | ./c/f: volume", files{"c/f": "x"}, "/a volume s_c; s_c.seed1"},
		"stated mode":      {`./c:/a:ro | ./c/f: {as: copy, mode: "0600"}`, files{"c/f": "x"}, "/a tmpfs ro; /a/f secret s_c--f"},
		"shared scratch":   {"./c:/a, ./c:/b | ./c: scratch", nil, "a scratch path is not shared"},
		"missing entry":    {"./c:/a | ./c/f.yml: copy", nil, "x-skep.files: ./c/f.yml: it is missing"},

		"link outside":    {"./c:/a", files{"c/l": "->../../f", "../f": "x"}, "./c/l is a symbolic link"},
		"behind a link":   {"./l/passwd:/a", files{"l": "->/etc"}, "leads out of the project"},
		"loop":            {"./c:/a:ro", files{"c/l": "->."}, "is a symbolic link"},
		"outside":         {"../f:/a", files{"../f": "x"}, "../f: files outside"},
		"home with files": {"~/d:/a", files{"../d/f": "x"}, "~/d: files outside"},
		"whole project":   {".:/a", nil, "the whole project"},
		"missing file":    {"./tls.key:/a", nil, "services.web.volumes: ./tls.key: it is missing"},
		"empty file":      {"./acme.json:/a", files{"acme.json": ""}, "it is an empty file"},
		"pipe":            {"./c:/a", files{"c/p": "|"}, "./c/p is a socket, a pipe"},
		"SQLite":          {"./c:/a", files{"c/f": "SQLite format 3\x00"}, "./c/f belongs to a database"},
		"PostgreSQL":      {"./c:/a", files{"c/15/PG_VERSION": "15"}, "belongs to a database"},
		"many copies":     {"./dir:/a:ro", many(101), "it has 101 files"},
		"many files":      {"./dir:/a", many(501), "more than 500 files"},
		"large directory": {"./c:/a", files{"c/1": large, "c/2": large, "c/3": large}, "more than 2 MiB"},
		"large secret":    {"./a.key:/a", files{"a.key": large}, "a secret must have less than 500 KiB"},
		"large project":   {"./c:/a, ./d:/b", files{"c/1": large, "c/2": large, "d/1": large, "d/2": large}, "KiB together"},
		"declared name":   {"./named:/a, named:/b", nil, "s_named, which the file already uses"},
		"same name":       {"./c:/a:ro", files{"c/f": "x", "c/F": "y"}, "another of that name"},
	} {
		t.Run(name, func(t *testing.T) {
			got, _ := convert(t, load(t, c.mounts, c.files), projectfiles.State{})
			expect(t, got, c.want)
		})
	}
}

func TestLaterDeployment(t *testing.T) {
	one, other := files{"c/f": "1"}, files{"c/f": "2"}
	const seeded, copied = "/a volume s_c; s_c.seed1", "/a tmpfs ro; /a/f config s_c--f 444"
	for name, c := range map[string]struct {
		before        string
		had           files
		mounts        string
		files         files
		want, warning string
	}{
		"same files":          {"./c:/a", one, "./c:/a", one, seeded, ""},
		"changed files":       {"./c:/a", one, "./c:/a", other, seeded, "differ from those.*`./c: volume`"},
		"without the files":   {"./c:/a", one, "./c:/a", nil, seeded, ""},
		"local database":      {"./c:/a", nil, "./c:/a", files{"c/ibdata1": "x"}, "/a volume s_c", "are not copied"},
		"advised ro":          {"./c:/a", one, "./c:/a:ro", other, copied, "hides whatever tasks have written.*s_c is not changed"},
		"advised file":        {"./c:/a", one, "./c:/a, ./c/f:/a/f:ro", one, "/a volume s_c; /a/f config s_c--f 444; s_c.seed1", "could not be checked"},
		"reader of data":      {"./c:/a", nil, "./c:/a:ro", nil, "/a volume s_c ro", ""},
		"began empty":         {"./c:/a", nil, "./c:/a:ro", one, copied, "hides whatever"},
		"becomes writable":    {"./c:/a:ro", one, "./c:/a", one, seeded, ""},
		"files are missing":   {"./c:/a.d", one, "./c:/a.d", nil, "the stack has its files", ""},
		"last file deleted":   {"./c:/a.d", one, "./c:/a.d", files{"c/": ""}, "/a.d tmpfs ro", ""},
		"misspelled":          {"./c:/a:ro", one, "./x:/a:ro", one, "/a tmpfs ro", "./x does not exist"},
		"parent added":        {"./c/d:/a", nil, "./c/d:/a, ./c:/b:ro", nil, "already the volume s_c--d", ""},
		"parent instead":      {"./c/d:/a", nil, "./c:/b", nil, "already the volume s_c--d", ""},
		"parent removed":      {"./c/d:/a, ./c:/b", nil, "./c/d:/a", nil, "/a volume s_c d", ""},
		"named like a parent": {"named:/b", nil, "./named/d:/a, named:/b", nil, "/a volume s_named--d; /b volume s_named", ""},
	} {
		t.Run(name, func(t *testing.T) {
			first := load(t, c.before, c.had)
			convert(t, first, projectfiles.State{})
			second := load(t, c.mounts, c.files)
			got, warnings := convert(t, second, deployed(first), first.Secrets...)
			expect(t, got, c.want)
			if (warnings == "") != (c.warning == "") || !regexp.MustCompile(c.warning).MatchString(warnings) {
				t.Errorf("warnings %q, want %q", warnings, c.warning)
			}
			if len(first.Secrets) > 0 && slices.ContainsFunc(second.Secrets, func(s compose.Secret) bool { return !s.External }) {
				t.Error("the seed is written again")
			}
		})
	}
}

func TestWarningRepeatsAfterRemoval(t *testing.T) {
	state := projectfiles.State{Volumes: map[string]bool{"s_c": true}}
	var stored []compose.Secret
	for i := range 2 {
		stack := load(t, "./c:/a", files{"c/f": "fixed"})
		if _, warnings := convert(t, stack, state, stored...); !strings.Contains(warnings, "are not copied") {
			t.Errorf("deployment %d warns %q", i, warnings)
		}
		if i > 0 && !cmp.Equal(state.Services[0].Spec, stack.Services[0].Spec) {
			t.Error("the second deployment changes the service")
		}
		state, stored = deployed(stack), stack.Secrets
	}
}

func TestBindMountsStay(t *testing.T) {
	first := load(t, "./data:/a", nil)
	state, dir := deployed(first), first.Binds[0].Source
	second := load(t, `"./data:/a:z", ./data/x:/b, "./new:/c:Z"`, nil)
	got, _ := convert(t, second, state)
	expect(t, got, "/a bind "+dir+"; /b bind "+dir+"/x; /c volume s_new")
	modes, _ := containeropt.ReadRelabel(second.Services[0].Spec.Labels[containeropt.RelabelLabel])
	if !cmp.Equal(modes, map[string]string{"/a": "z"}) {
		t.Errorf("relabeled: %v", modes)
	}

	state.Unusable = map[string]bool{dir: true}
	got, _ = convert(t, load(t, "./data:/a", nil), state)
	expect(t, got, "/a volume s_data")

	for keep, want := range map[bool]string{true: "/a bind DIR/data; /b bind DIR/f", false: "/a bind DIR/data; /b config s_f 444"} {
		stack := load(t, "./data:/a, ./f:/b", files{"f": "x"})
		got, _ = convert(t, stack, projectfiles.State{OnNode: map[string]bool{stack.Dir + "/data": true, stack.Dir + "/f": true}, KeepOnNode: keep})
		expect(t, got, strings.ReplaceAll(want, "DIR", stack.Dir))
	}
}

func FuzzName(f *testing.F) {
	for _, pair := range [][2]string{{"a/b", "a--b"}, {"a b", "a_b"}, {"ü", "ö"}, {".env", "env"}, {strings.Repeat("a", 70), "a.1"}} {
		f.Add(pair[0], pair[1])
	}
	valid := regexp.MustCompile(`^shop_[-_.a-zA-Z0-9]{0,52}[a-zA-Z0-9]$`)
	f.Fuzz(func(t *testing.T, a, b string) {
		if name := projectfiles.Name("shop", a); !valid.MatchString(name) || a != b && name == projectfiles.Name("shop", b) {
			t.Errorf("%q, beside %q, is called %s", a, b, name)
		}
	})
}
