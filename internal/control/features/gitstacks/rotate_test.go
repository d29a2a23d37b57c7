package gitstacks_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestRotationChangesOnlyTheCredential(t *testing.T) {
	for _, c := range []struct{ url, token, wrongToken, advice string }{
		{"https://git.example/shop", "new", "", "run `skep git rotate shop --token-file FILE`"},
		{"git@git.example:shop", "", "new", "`skep git rotate shop` replaces its deploy key"},
	} {
		s := newSwarm(t, c.url)
		want := s.record()
		want.Source.Branch, want.Paused, want.HookDigest, want.Accepted, want.Requester = "production", true, "hook", "content", "olga"
		want.Status = &skepv1.GitStatus{State: skepv1.GitStatus_HELD, Synced: want.GetSync()}
		s.write(func(tx *store.Tx) error { return gitsource.Records().Put(tx, rand.Reader, "shop", want) })
		_, err := s.git.RotateGit(t.Context(), &skepv1.RotateGitRequest{Stack: "shop", Token: c.wrongToken})
		if !strings.Contains(fmt.Sprint(err), c.advice) {
			t.Errorf("%s: got %v", c.url, err)
		}
		info, err := s.git.RotateGit(t.Context(), &skepv1.RotateGitRequest{Stack: "shop", Token: c.token})
		if err != nil {
			t.Fatal(err)
		}
		got := s.record()
		if hasNewKey := string(got.GetKeySeed()) != string(want.GetKeySeed()) && info.GetPublicKey() != ""; hasNewKey != (c.token == "") {
			t.Errorf("%s: the deploy key is %q", c.url, info.GetPublicKey())
		}
		if c.token != "" {
			want.Token, want.FormerToken, want.PlanRequest = c.token, new(want.GetToken()), want.GetPlanRequest()+1
		} else {
			want.KeySeed, want.FormerKeySeeds = got.GetKeySeed(), [][]byte{want.GetKeySeed()}
		}
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", c.url, diff)
		}
	}
}

func TestNewJobNeedsANodeOfItsTeam(t *testing.T) {
	s := newSwarm(t, "https://git.example/shop")
	n := fixture.SkepNode("w1", api.NodeRole_WORKER, "1.2.0", "22")
	s.write(func(tx *store.Tx) error { return tx.Create(n) })
	s.write(func(tx *store.Tx) error {
		team := &skepv1.Team{Name: "retail", Stacks: []string{"shop", "cart"}, Nodes: []string{"node.role==worker"}}
		return store.PolicyRecord().Put(tx, rand.Reader, &skepv1.SwarmPolicy{Teams: []*skepv1.Team{team}})
	})
	if _, err := s.connect("https://git.example/shop"); err != nil {
		t.Errorf("an existing connection cannot be changed: %v", err)
	}
	cart := &skepv1.PutGitRequest{Source: &skepv1.GitSource{Stack: "cart", Url: "https://git.example/cart"}}
	_, err := s.git.PutGit(t.Context(), cart)
	if !strings.Contains(fmt.Sprint(err), "no node can run the git job of stack cart: its team retail may use only nodes with") {
		t.Errorf("got %v", err)
	}
	n = model.Clone(s.state.View().Node("w1"))
	n.Description.Engine.Labels[model.GitLabel] = "1.2.0"
	s.write(func(tx *store.Tx) error { return tx.Update(n) })
	if _, err := s.git.PutGit(t.Context(), cart); err != nil {
		t.Error(err)
	}
}
