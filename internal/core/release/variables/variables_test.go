package variables_test

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/variables"
)

func TestAuthors(t *testing.T) {
	// A step is "USER=VALUE" or "USER-". The user "old" changes the variable while no authors are recorded.
	for steps, want := range map[string]string{
		"old=1":                     "1 by none",
		"ola=1":                     "1 by ola",
		"old=1 ola=1":               "1 by none",
		"old=1 admin=1":             "1 by admin, adopted",
		"admin=1 ola=1":             "1 by admin",
		"admin=1 ola=2":             "2 by ola",
		"admin=1 ola=2 ola=1":       "1 by ola",
		"ola=1 admin=1":             "1 by admin, adopted",
		"admin=1 ola=1 admin=1":     "1 by admin",
		"ola=1 ola-":                "unset by none",
		"admin=1 admin-":            "unset by none",
		"admin=1 ola-":              "unset by ola",
		"old=1 ola-":                "unset by ola",
		"admin=1 ola=2 ola-":        "unset by ola",
		"admin=1 ola- bob-":         "unset by ola",
		"admin=1 ola- ola=2 ola-":   "unset by ola",
		"admin=1 ola- admin-":       "unset by none, adopted",
		"admin=1 ola- admin= ola=1": "1 by ola",
	} {
		var stored *skepv1.StackVariables
		var resp *skepv1.SetVariablesResponse
		for step := range strings.FieldsSeq(steps) {
			user, value, isSet := strings.Cut(strings.TrimSuffix(step, "-"), "=")
			req := &skepv1.SetVariablesRequest{Stack: "shop", Remove: []string{"A"}}
			if isSet {
				req.Remove, req.Set = nil, map[string]string{"A": value}
			}
			by := &variables.Author{User: user, Admin: user == "admin"}
			if user == "old" {
				by = nil
			}
			var err error
			stored, resp, err = variables.Change(stored, req, by, variables.Usage{})
			if err != nil {
				t.Fatalf("%s: %v", steps, err)
			}
		}
		got, author := "unset", "none"
		if value, isSet := stored.GetValues()["A"]; isSet {
			got = value
		}
		if a := stored.GetAuthors()["A"]; a != nil {
			author = a.GetUser()
		}
		got += " by " + author
		if slices.Contains(resp.GetAdopted(), "A") {
			got += ", adopted"
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", steps, got, want)
		}
	}
}

// The authors must not make a stack's variables too large that 1.0.0 has accepted.
func TestAuthorsDoNotCountAsValues(t *testing.T) {
	req := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"A": strings.Repeat("x", variables.MaxBytes-20)}}
	if _, _, err := variables.Change(nil, req, &variables.Author{User: strings.Repeat("a", 40)}, variables.Usage{}); err != nil {
		t.Error(err)
	}
	req.Set["B"] = strings.Repeat("x", 20)
	if _, _, err := variables.Change(nil, req, nil, variables.Usage{}); err == nil {
		t.Error("the limit is not enforced")
	}
}

func TestMask(t *testing.T) {
	long := strings.Repeat("0123456789abcdef", 4)
	mask := variables.NewMask(map[string]string{
		"PASSWORD": "s3cret", "TOKEN": long, "URL": "https://x:s3cret@db", "KEY": "line-one\nline-\"two\"\n", "DEBUG": "1", "LEVEL": "error",
		"EMPTY": "", "DIR": "/srv/Data/", "DATABASE": "shop_data",
	}, "volumes: {shop_data: {}}")
	for message, want := range map[string]string{
		`replicas: "s3cret" is not a number`:       `replicas: "<PASSWORD>" is not a number`,
		"pull a:s3cret, as3cret":                   "pull a:<PASSWORD>, as3cret",
		"dial https://x:s3cret@db: refused":        "dial <URL>: refused",
		fmt.Sprintf("%.40q is too long", long):     `"<TOKEN>" is too long`,
		"x" + long + "y":                           "x<TOKEN>y",
		`got "line-one\nline-\"two\"\n"`:           `got "<KEY>"`,
		"#3 line-one\n#3 line-\"two\"":             "#3 <KEY>\n#3 <KEY>",
		"error: 1 of 3 tasks exited with code 1.":  "error: 1 of 3 tasks exited with code 1.",
		"\"1\" must be true\ninvalid level: error": "\"<DEBUG>\" must be true\ninvalid level: <LEVEL>",
		"allow mount /srv/Data --stack a":          "allow mount <DIR> --stack a",
		"run `skep volume rm shop_data`":           "run `skep volume rm shop_data`",
	} {
		if got := mask.Text(message); got != want || mask.Text(got) != got {
			t.Errorf("%q: got %q, want %q", message, got, want)
		}
	}
	err := mask.Error(fmt.Errorf("read s3cret: %w", io.EOF))
	if !errors.Is(err, io.EOF) || err.Error() != "read <PASSWORD>: EOF\n"+variables.MaskNote || mask.Error(nil) != nil {
		t.Errorf("got %v", err)
	}
}
