package compose

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/warning"
)

// loadStored loads the stack shop from files, which are pairs of a name and a content.
func loadStored(t *testing.T, o Options, stored Stored, files ...string) (*Stack, error) {
	t.Helper()
	dir, tree := t.TempDir()+"/shop", fstest.MapFS{}
	for pair := range slices.Chunk(files, 2) {
		tree[pair[0]] = &fstest.MapFile{Data: []byte(pair[1])}
	}
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	o.Stored = Attachments{Variables: map[string]Stored{"shop": stored}}.Stored
	return Load(t.Context(), o)
}

func values(pairs string) types.Mapping { return types.NewMapping(strings.Fields(pairs)) }

func TestStoredVariablesInEnvFiles(t *testing.T) {
	const (
		plain  = "services: {web: {image: a, env_file: .env}}\n"
		secret = "secrets: {key: {environment: KEY}}\n"
	)
	deployed := func(isOld bool, env string) map[string]DeployedService {
		return map[string]DeployedService{"shop_web": {Env: values(env), IsOld: isOld}}
	}
	for name, c := range map[string]struct {
		files  []string
		stored Stored
		o      Options
		// want is the environment, followed by the codes of the warnings. said is a part of the notes, or of the error.
		want, said string
	}{
		"stored values win": {
			files: []string{plain, ".env", "A=local\nB=local\nURL=x/${A}"}, stored: Stored{Values: values("A=1 C=3")},
			want: "A=1 B=local C=3 URL=x/1", said: "other values for A, which replace",
		},
		"the shell does not reach an env file": {
			files: []string{"services: {web: {image: a, env_file: .env, environment: {B: $A}}}"}, stored: Stored{Values: values("A=1")},
			o: Options{Env: []string{"A=shell"}}, want: "A=1 B=shell", said: "refer to A, your environment",
		},
		"missing":  {files: []string{plain}, stored: Stored{Values: map[string]string{"A": `$B "#`}}, want: `A=$B "#`},
		"optional": {files: []string{"services: {web: {image: a, env_file: [{path: ./.env, required: false}]}}"}, stored: Stored{Values: values("A=1")}, want: "A=1"},
		"raw":      {files: []string{"services: {web: {image: a, env_file: [{path: .env, format: raw}]}}", ".env", "B='2'"}, stored: Stored{Values: values("A=1")}, want: "A=1 B='2'"},
		"later files and the key environment win": {
			files:  []string{"services: {web: {image: a, env_file: [a.env, .env, b.env], environment: {C: own}}}", "a.env", "A=a", "b.env", "B=b"},
			stored: Stored{Values: values("A=1 B=2 C=3")}, want: "A=1 B=b C=own", said: "no file uses B, C,",
		},
		"another file gets none": {
			files: []string{"services: {web: {image: a, env_file: a.env}}", "a.env", "A=a", ".env", "A=local"}, stored: Stored{Values: values("A=1")}, want: "A=a",
			said: "no file uses A,",
		},
		"a file refers to an earlier one": {
			files: []string{"services: {web: {image: a, env_file: [{path: a.env, format: raw}, b.env]}}", "a.env", "A=a", "b.env", "B=$A"},
			want:  "A=a B=a", said: "gives other values to B",
		},
		".env refers to a stored variable": {
			files: []string{"services: {web: {image: a, environment: [B]}}", ".env", "B=${A}"}, stored: Stored{Values: values("A=1")}, want: "B=1",
		},
		".env requires a stored variable": {
			files: []string{"services: {web: {image: a, environment: [B]}}", ".env", "B=${A:?}"}, stored: Stored{Values: values("A=1")},
			o: Options{Name: "shop"}, want: "B=1",
		},
		"--env-file wins, and refers to stored variables": {
			files: []string{"services: {web: {image: a, environment: [A, B]}}", "x.env", "A=x\nB=${A}${C:?}"}, stored: Stored{Values: values("A=1 C=3")},
			o: Options{Name: "shop", EnvFiles: []string{"x.env"}}, want: "A=x B=x3", said: "refer to A, your environment or --env-file",
		},
		"--env-file does not reach an env file": {
			files: []string{plain, ".env", "A=local", "x.env", "A=x"}, stored: Stored{Values: values("A=1")},
			o: Options{EnvFiles: []string{"x.env"}}, want: "A=1", said: "other values for A",
		},
		"missing, and nothing is stored": {files: []string{plain}, said: "skep env set shop --env-file .env"},
		"another file is missing": {
			files: []string{"services: {web: {image: a, env_file: a.env}}"}, stored: Stored{Values: values("A=1")}, said: "only the project's .env",
		},

		"the value of a secret is left out": {
			files: []string{plain + secret, ".env", "KEY=local\nURL=x:${KEY}@y"}, stored: Stored{Values: values("A=1 KEY=k")}, want: "A=1 variable-withheld",
			said: "other values for KEY,",
		},
		"and of a build secret": {
			files:  []string{"services: {web: {build: {context: ., secrets: [key]}, env_file: .env}}\n" + secret},
			stored: Stored{Values: values("A=1 KEY=k"), Services: deployed(false, "KEY=k")}, want: "A=1 variable-withheld",
		},
		"and of another service's secret variable": {
			files: []string{`services: {web: {image: a, env_file: .env}, x: {image: a, environment: {P: $KEY},
  deploy: {labels: {skep.secret.env: P}}}}`}, stored: Stored{Values: values("A=1 KEY=k")}, want: "A=1 variable-withheld",
		},
		"even in another profile": {
			files: []string{`services: {web: {image: a, env_file: .env}, x: {image: a, env_file: .env, environment: {P: $A}, profiles: [off],
  deploy: {labels: {skep.secret.env: "P,KEY"}}}}`}, stored: Stored{Values: values("A=1 B=2 KEY=k")}, want: "B=2 variable-withheld",
		},
		"a part of a secret arrives only by name": {
			files: []string{`services: {web: {image: a, env_file: .env, environment: {URL: "$USER:$KEY", USER: },
  deploy: {labels: {skep.secret.env: URL}}}}`}, stored: Stored{Values: values("USER=u KEY=k")}, want: "USER=u variable-withheld",
		},
		"a secret arrives by name": {
			files:  []string{"services: {web: {image: a, environment: {P: $KEY, HAS: '${KEY:+1}'}}}\n" + secret},
			stored: Stored{Values: values("KEY=k")}, want: "HAS=1 P=k",
		},
		"a variable that no file uses is named": {
			files:  []string{"services: {web: {image: a, environment: {KEY: leaked, A: $A, B: }}}\nsecrets: {c: {environment: C}}"},
			stored: Stored{Values: values("A=1 B=2 C=3 KEY=fresh DSN=x")}, want: "A=1 B=2 KEY=leaked", said: "no file uses DSN, KEY,",
		},
		"also if the file overrides its env file": {
			files:  []string{"services: {web: {image: a, env_file: .env, environment: {KEY: leaked}}}"},
			stored: Stored{Values: values("A=1 KEY=fresh")}, want: "A=1 KEY=leaked", said: "no file uses KEY,",
		},
		"but not if another profile uses it": {
			files:  []string{"services: {web: {image: a, environment: {A: a}}, x: {image: a, env_file: .env, profiles: [off]}}"},
			stored: Stored{Values: values("B=2")}, want: "A=a",
		},
		"the label overrides the file": {
			files:  []string{"services: {web: {image: a, env_file: .env, secrets: [key], deploy: {labels: {skep.secret.env: KEY=key}}}}\n" + secret},
			stored: Stored{Values: values("A=1 KEY=k")}, want: "A=1",
		},

		"an old service": {
			files:  []string{plain + secret, ".env", "A=local\nKEY=local"},
			stored: Stored{Values: values("A=1 B=2 KEY=k"), Services: deployed(true, "A=local KEY=local")}, want: "A=1 B=2 variable-withheld",
			said: "other values for A, KEY,",
		},
		"needs no file": {files: []string{plain}, stored: Stored{Values: values("A=1"), Services: deployed(true, "A=1 B=2")}, want: "A=1"},
		"an unknown setting": {
			files: []string{plain + "x-skep: {env_file: stored}"}, stored: Stored{Values: values("A=1")}, want: "A=1", said: `"env_file" has no effect`,
		},
		"a list without quotes": {
			files: []string{"services: {web: {image: a, environment: {A: a, B: b}, deploy: {labels: {skep.secret.env: A, B}}}}"}, said: "in quotes",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := loadStored(t, c.o, c.stored, append([]string{"compose.yaml"}, c.files...)...)
			if err != nil {
				if c.want != "" || !strings.Contains(err.Error(), c.said) {
					t.Fatal(err)
				}
				return
			}
			got := s.Services[0].Spec.TaskTemplate.ContainerSpec.Env
			for _, w := range s.Services[0].Warnings {
				got = append(got, string(w.Code))
			}
			if got := strings.Join(got, " "); got != c.want {
				t.Errorf("got %s, want %s\n%s", got, c.want, warning.Lines(s.Services[0].Warnings))
			}
			notes := slices.DeleteFunc(s.Notes, func(note string) bool { return c.said == "" && strings.Contains(note, "docker stack deploy") })
			if said := strings.Join(notes, "\n"); !strings.Contains(said, c.said) || c.said == "" && said != "" || strings.Contains(said, "not set") {
				t.Errorf("got the notes %q, want %q", said, c.said)
			}
		})
	}
}

func TestErrorsQuoteNoStoredValue(t *testing.T) {
	for _, setting := range []string{
		"deploy: {replicas: $A}", "init: $A", "ports: [$A]", "stop_grace_period: $A", "mem_limit: $A", "volumes: ['$A:/a:b:c:d']",
		"volumes: ['$A:/data']", "networks: [$A]", "env_file: $A", "restart: $A", "dns: $A", "extends: $A", "secrets: [$A]", "pull_policy: $A",
	} {
		for _, value := range []string{"hunter2", "Marker-of-a-stored-value"} {
			_, err := loadStored(t, Options{}, Stored{Values: values("A=" + value)}, "compose.yaml", "services: {web: {image: a, "+setting+"}}")
			if err == nil || strings.Contains(strings.ToLower(err.Error()), strings.ToLower(value)) {
				t.Errorf("%s: got %v", setting, err)
			}
		}
	}
}

func TestAdviceHasPlainValues(t *testing.T) {
	stored := Stored{Values: values("HOST=shop.test DIR=/srv/shop KEY=key.test COPY=key.test"), Previous: values("KEY=old.test")}
	s, err := loadStored(t, Options{}, stored, "compose.yaml", "{services: {web: {image: a}}, secrets: {key: {environment: KEY}}}")
	if err != nil {
		t.Fatal(err)
	}
	// In a message, HOST and DIR stand for their values or for what replaces those.
	for _, message := range []string{
		"host HOST is not granted: an admin can run `skep https grant 'HOST' --stack shop`",
		"grant the host to its stack (skep https grant 'HOST' --stack shop)",
		"an admin must also run `skep allow mount DIR:ro --stack shop`",
	} {
		plain := strings.NewReplacer("HOST", "shop.test", "DIR", "/srv/shop").Replace(message)
		marked := strings.NewReplacer("HOST", "<value of HOST>", "DIR", "<value of DIR>").Replace(message)
		attended := s.Mask
		attended.KeepsAdvice = true
		if got := attended.Text(plain); got != plain {
			t.Errorf("an operator reads %s", got)
		}
		if got := s.Mask.Error(errors.New(plain)).Error(); got != marked || s.LogMask.Text(plain) != marked || s.LogMask.Text(marked) != marked {
			t.Errorf("a viewer reads %s, and the log has %s", got, s.LogMask.Text(plain))
		}
	}
	s.Mask.KeepsAdvice = true
	if got := s.Mask.Text("shop.test: `skep https grant key.test old.test`"); got != "<HOST>: `skep https grant <COPY> <previous KEY>`" {
		t.Error(got)
	}
}

func TestVariableUses(t *testing.T) {
	const (
		web    = "services: {web: {image: a, %s}, other: {image: b}}\n"
		toWeb  = "shop_web"
		toPath = selectsPath
	)
	for _, c := range []struct {
		files []string
		// want has, for each use, what it selects or else the objects that it changes.
		value, want string
	}{
		{[]string{fmt.Sprintf(web, "user: x") + "x-unused: $A"}, "x", ""},
		{[]string{fmt.Sprintf(web, "user: $$A")}, "x", ""},
		{[]string{fmt.Sprintf(web, "user: $A, profiles: [off]")}, "x", ""},
		{[]string{fmt.Sprintf(web, "user: '${B:-${A}}'")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "privileged: '${A:+true}'")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "ports: ['$A:80']")}, "80", toWeb},
		{[]string{fmt.Sprintf(web, "environment: [A]")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "environment: {A: }")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "environment: [B=$A]")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "env_file: .env")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "env_file: .env, environment: [A=own]")}, "x", ""},
		{[]string{fmt.Sprintf(web, "env_file: a.env"), "a.env", "B=${A}"}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "label_file: a.env"), "a.env", "B=${A}"}, "x", ""},
		{[]string{fmt.Sprintf(web, "user: $C"), ".env", "B=$A\nC=${B}"}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "user: $C"), ".env", "C=${A:+root}"}, "x", toWeb},
		{[]string{"x-base: &base {user: $A}\n" + fmt.Sprintf(web, "<<: *base")}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "user: x"), "compose.override.yaml", "services: {web: {user: !override $A, ports: !reset []}}"}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "environment: [B=$A]"), "compose.override.yaml", "services: {web: {environment: {B: own}}}"}, "x", ""},
		{[]string{fmt.Sprintf(web, "user: x") + "---\nservices: {web: {user: $A}}"}, "x", toWeb},
		{[]string{"services: {web: {extends: base}, base: {image: a, user: $A, profiles: [off]}, other: {image: b}}"}, "x", ""},
		{[]string{"services: {web: {extends: base}, base: {image: a, user: $A}}"}, "x", "shop_base; " + toWeb},
		{[]string{
			fmt.Sprintf(web, "extends: {file: d/a.yaml, service: a}"),
			"d/a.yaml", "services: {a: {extends: {file: b.yaml, service: b}}}", "d/b.yaml", "services: {b: {extends: c}, c: {user: $A}}",
		}, "x", toWeb},
		{[]string{"include: ['${D:-d}/a.yaml']", "d/a.yaml", "include: [b.yaml]", "d/b.yaml", fmt.Sprintf(web, "user: $B"), "d/.env", "B=$A"}, "x", toWeb},
		{[]string{fmt.Sprintf(web, "volumes: ['$A:/data']")}, "/srv", toWeb},
		{[]string{fmt.Sprintf(web, "volumes: ['vol:/data']") + "volumes: {vol: {driver_opts: {device: $A}}}"}, "/", toWeb + " shop_vol"},
		{[]string{fmt.Sprintf(web, "secrets: [s]") + "secrets: {s: {environment: A}}"}, "x", toWeb + " shop_s"},
		{[]string{fmt.Sprintf(web, "configs: [c]") + "configs: {c: {content: a $A}}"}, "x", toWeb + " shop_c"},
		{[]string{fmt.Sprintf(web, "environment: [A], deploy: {labels: [skep.secret.env=A]}")}, "x", toWeb + " shop_web.env.A"},
		{[]string{"services: {web: {image: a}}\nnetworks: {default: {driver_opts: {a: $A}}}"}, "x", toWeb + " shop_default"},
		{[]string{"services: {web: {image: 'a:1'}, b: {image: 'a:1', build: {context: ., args: [A]}}}"}, "x", "shop_b " + toWeb},

		{[]string{fmt.Sprintf(web, "volumes: ['./conf:/data:$A']")}, "ro", toWeb},
		{[]string{"services: {web: {image: 'r:5000/a:$A', build: .}}"}, "x", toWeb},
		{[]string{"services: {web: {image: 'a:${A:-1}', build: .}}"}, "x", toWeb},
		{[]string{"services: {web: {image: $A, build: .}}"}, "shop-web", toWeb},

		{[]string{"services: {web: {image: '${A:-a}:1', build: .}}"}, "postgres", selectsObject},
		{[]string{"services: {web: {build: {context: ., network: $A}}}"}, "host", selectsObject},
		{[]string{fmt.Sprintf(web, "secrets: [s]") + "secrets: {s: {driver: vault, labels: {path: $A}}}"}, "bank", selectsObject},
		{[]string{fmt.Sprintf(web, "volumes: ['${A:-./d}:/data/']")}, "../x", toPath},
		{[]string{fmt.Sprintf(web, "volumes: [{type: bind, source: '${PWD}/$A', target: /data}]")}, "x", toPath},
		{[]string{fmt.Sprintf(web, "env_file: [{path: $A, required: false}]")}, "x", toPath},
		{[]string{fmt.Sprintf(web, "build: $A")}, "..", toPath},
		{[]string{fmt.Sprintf(web, "build: {context: ., dockerfile: $A}")}, "x", toPath},
		{[]string{fmt.Sprintf(web, "extends: {file: $A, service: a}"), "x", "services: {a: {}}"}, "x", toPath},
		{[]string{"include: [$A]", "x", fmt.Sprintf(web, "user: x")}, "x", toPath},
		{[]string{fmt.Sprintf(web, "secrets: [s]") + "secrets: {s: {file: $A}}"}, "x", toPath},
		{[]string{fmt.Sprintf(web, "secrets: [s]") + "secrets: {s: {environment: $A}}"}, "HOME", selectsVariable},
		{[]string{fmt.Sprintf(web, "environment: [$A]")}, "HOME", selectsVariable},
		{[]string{fmt.Sprintf(web, "volumes: ['vol:/data']") + "volumes: {vol: {name: $A}}"}, "bank_data", selectsObject},
		{[]string{fmt.Sprintf(web, "volumes: ['vol:/data']") + "volumes: {vol: {name: shop_$A}}"}, "x", toWeb + " shop_x"},
		{[]string{fmt.Sprintf(web, "user: x") + "name: ${A:-shop}"}, "bank", selectsFiles},
		{[]string{fmt.Sprintf(web, "user: x"), ".env", "COMPOSE_PROFILES=$A"}, "x", selectsFiles},
	} {
		stored := Stored{Values: values("A=" + c.value), Authors: map[string]*variables.Author{"A": {User: "ola"}}, ForAdmin: true}
		s, err := loadStored(t, Options{Build: true}, stored, append([]string{"compose.yaml"}, c.files...)...)
		if err != nil {
			t.Errorf("%q: %v", c.files, err)
			continue
		}
		var got []string
		for _, use := range s.VariableUses {
			var names []string
			for _, o := range use.Objects {
				names = append(names, o.Name)
			}
			got = append(got, strings.Join(names, " "))
			if use.Selects != "" {
				got[len(got)-1] = use.Selects
			}
		}
		if got := strings.Join(got, "; "); got != c.want {
			t.Errorf("%q: got %q, want %q: %+v", c.files, got, c.want, s.VariableUses)
		}
	}
}

func TestVariableUsesByAuthor(t *testing.T) {
	stored := Stored{
		Values: values("ADMIN=1 OLD=1 OLA=1 SHELL=1"), ForAdmin: true,
		Authors: map[string]*variables.Author{"ADMIN": {Admin: true}, "OLA": {User: "ola"}, "SHELL": {User: "ola"}, "GONE": {User: "ola"}},
	}
	files := []string{"compose.yaml", "services: {web: {image: a, user: '$ADMIN $OLD $OLA $SHELL ${GONE-root}'}}"}
	use := func(name, operator string) VariableUse {
		return VariableUse{Variable: name, Operator: operator, IsRemoved: name == "GONE", Place: "services.web.user", Key: "user", Objects: []Object{{"service", "shop_web"}}}
	}
	s, err := loadStored(t, Options{Env: []string{"SHELL=mine"}}, stored, files...)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]VariableUse{use("GONE", "ola"), use("OLA", "ola"), use("OLD", "")}, s.VariableUses); diff != "" {
		t.Error(diff)
	}
	stored.ForAdmin = false
	s, err = loadStored(t, Options{}, stored, files...)
	if err != nil || len(s.VariableUses) > 0 {
		t.Errorf("an operator's deployment: %+v, %v", s, err)
	}
}

func TestSecretVariables(t *testing.T) {
	long := strings.Repeat("L", 60)
	s, err := loadStored(t, Options{}, Stored{Values: map[string]string{"A": "{{a}}\n"}}, "compose.yaml", `
services:
  web:
    image: a
    env_file: .env
    environment: {EMPTY: "", PLAIN: p, UNSET: , a: lower, B_: b, `+long+`: l}
    secrets: [smtp]
    deploy: {labels: {skep.secret.env: "A, EMPTY, UNSET, SMTP=smtp, a, B_, `+long+`"}}
secrets: {smtp: {external: true}}`)
	if err != nil {
		t.Fatal(err)
	}
	spec := s.Services[0].Spec
	got := map[string]string{"label": spec.Labels["skep.secret.env"], "env": strings.Join(spec.TaskTemplate.ContainerSpec.Env, " ")}
	for _, ref := range spec.TaskTemplate.ContainerSpec.Secrets {
		i := slices.IndexFunc(s.Secrets, func(one Secret) bool { return one.Spec.Name == ref.SecretName })
		name, _, _ := strings.Cut(ref.SecretName, "-")
		got[ref.File.Name] = fmt.Sprintf("%s %q %t", name, s.Secrets[i].Spec.Data, s.Secrets[i].External)
	}
	want := map[string]string{
		"label": "A=env.A,UNSET=env.UNSET,SMTP=smtp,a=env.a,B_=env.B_," + long + "=env." + long, "env": "EMPTY= PLAIN=p",
		"env.A": `shop_web.env.A "{{a}}\n\n" false`, "env.UNSET": `shop_web.env.UNSET "" true`, "/run/secrets/smtp": `smtp "" true`,
		"env.a": `shop_web.env.a "lower" false`, "env.B_": `shop_web.env.B_ "b" false`, "env." + long: `shop_web.env.` + long[:36] + ` "l" false`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	names := map[string]bool{}
	for _, secret := range s.Secrets {
		names[strings.ToLower(secret.Spec.Name)] = true
	}
	if len(names) != len(s.Secrets) {
		t.Errorf("names collide: %v", slices.Sorted(maps.Keys(names)))
	}

	_, err = loadStored(t, Options{}, Stored{}, "compose.yaml", "services: {web: {image: a, labels: [skep.secret.env=A]}}")
	if err == nil || !strings.Contains(err.Error(), "below deploy.labels") {
		t.Errorf("a label of the container: %v", err)
	}
}
