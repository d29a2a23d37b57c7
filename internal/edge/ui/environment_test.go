package ui

import (
	"slices"
	"testing"
)

func TestVariablesRoundTrip(t *testing.T) {
	want := []string{"A=one\r\ntwo", `B="quoted"`, "C= $x\\n ", "D=", "BARE", "E=a=b"}
	if got, err := parseVariables(formatVariables(want)); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	for _, text := range []string{"=x", "A =x", `A="x`} {
		if _, err := parseVariables(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzVariables(f *testing.F) {
	f.Add("A=1\n B=\"two\\nlines\"\nBARE")
	f.Fuzz(func(t *testing.T, text string) {
		want, err := parseVariables(text)
		if err != nil {
			return
		}
		if got, err := parseVariables(formatVariables(want)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q becomes %q, %v", want, got, err)
		}
	})
}

func TestEditKeepsConcurrentVariables(t *testing.T) {
	got, flags := editVariables([]string{"A=1", "B=theirs", "C=3", "D=new"}, []string{"A=1", "B=2", "C=3"}, []string{"A=mine", "B=2"})
	if !slices.Equal(got, []string{"A=mine", "B=theirs", "D=new"}) || !slices.Equal(flags, []string{"--env-rm", "C", "--env-add", "A=mine"}) {
		t.Errorf("got %q with the flags %q", got, flags)
	}
}
