package ui_test

import (
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// serveJSON adds routes with fixed responses, by pattern.
func (b *bench) serveJSON(responses map[string]string) {
	for pattern, body := range responses {
		b.router.Add(httpapi.Route{Pattern: pattern, Role: users.Viewer, Handler: func(w http.ResponseWriter, _ *http.Request) error {
			w.Header().Set("Content-Type", "application/json")
			_, err := io.WriteString(w, body)
			return err
		}})
	}
}

// wantCommand checks the equivalent command of the dialog that a query opens. Planning also parses it with the CLI.
func (b *bench) wantCommand(t *testing.T, query, want string) {
	t.Helper()
	form, err := url.ParseQuery(query)
	if err != nil {
		t.Fatal(err)
	}
	page, got := b.plan(t, form), ""
	if found := regexp.MustCompile(`id="plan-command">([^<]*)`).FindStringSubmatch(page); found != nil {
		got = html.UnescapeString(found[1])
	}
	if got != want {
		t.Errorf("%s has the command %q, want %q", query, got, want)
	}
	wantTexts(t, page, "!plan-error")
}

func TestCommandsOfNodeDialogs(t *testing.T) {
	b := newShop(t)
	b.serveJSON(map[string]string{
		"GET /nodes/{id}": `{"ID":"n1","Spec":{"Role":"manager","Availability":"drain"},"Description":{"Hostname":"host-n1"},` +
			`"Status":{"State":"down"}}`,
		"GET /skep/v1/nodes/{id}/drain": `[{"name":"shop_db.1","service":"shop_db","blocked":true}]`,
		"POST /skep/v1/nodes/{id}/plan": `[{"service":"shop_db","leave":1,"wait":1,"why":"no suitable node"}]`,
	})
	for query, want := range map[string]string{
		"action=drain":             "skep drain host-n1", // which refuses too
		"action=drain&force=on":    "",                   // --force would stop the database
		"action=forcedrain":        "skep drain host-n1 --force --timeout 0s",
		"action=activate":          "skep nodes set --availability active host-n1",
		"action=pause":             "skep nodes set --availability pause host-n1",
		"action=demote":            "skep nodes demote host-n1",
		"action=labels&labels=a=b": "skep nodes set --label-add a=b host-n1",
		"action=removenode":        "skep nodes rm n1",
		"action=join":              "skep token create --role worker --uses 1 --ttl 1h",
	} {
		b.wantCommand(t, query+"&node=n1", want)
	}

	again := node("n2")
	again.Description.Hostname = "host-n1"
	b.change(t, func(tx *store.Tx) error { return tx.Create(again) })
	b.wantCommand(t, "action=drain&node=n1", "skep drain n1")
	b.wantCommand(t, "action=demote&node=n1", "skep nodes demote n1")
}

func TestCommandsOfServiceDialogs(t *testing.T) {
	b := newShop(t)
	b.serveJSON(map[string]string{
		"GET /services/{id}": `{"ID":"id-shop_web","Spec":{"Name":"shop_web","TaskTemplate":{"ContainerSpec":{"Image":"app:1"}},` +
			`"Mode":{"Replicated":{"Replicas":1}}}}`,
		"GET /tasks": `[{"Slot":1,"Status":{"State":"running","ContainerStatus":{"ContainerID":"c1"}}}]`,
		"POST /skep/v1/plan": `{"steps":[{"kind":"service","name":"shop_web","action":"update"}],` +
			`"consents":[{"text":"it starts a second writer"}]}`, // of which only some commands take --accept
	})
	for query, want := range map[string]string{
		"action=restart":                         "skep restart shop_web",
		"action=image&image=app:2":               "docker service update --no-resolve-image --image app:2 shop_web",
		"action=image&image=app:1":               "", // which keeps its digest
		"action=environment&base=&variables=A=b": "docker service update --env-add A=b shop_web",
		"action=run":                             "skep run shop_web",
		"action=holdschedule":                    "skep pause shop_web",
		"action=resumeschedule":                  "skep resume shop_web",
		"action=exec&line=ls+-l":                 "skep exec shop_web.1 sh -c 'ls -l'",
		"action=remove":                          "skep rm --service shop_web",
		"action=newsecret&name=key&value=x":      "skep secret create key FILE",
		"action=renew&host=shop.test":            "skep https renew shop.test",
		"action=netcheck":                        "skep net check",
	} {
		b.wantCommand(t, query+"&service=shop_web", want)
	}
}

func TestCommandsOfVolumeDialogs(t *testing.T) {
	b := newShop(t)
	b.serveJSON(map[string]string{
		"GET /nodes":                     `[]`,
		"GET /services/{id}":             `{"Spec":{"Name":"shop_db","Labels":{"skep.backup":"0 3 * * *"}}}`,
		"POST /skep/v1/volumes/move":     `{"to":"w1"}`,
		"POST /skep/v1/volumes/restore":  `{"to":"w1","backup":{"snapshot":"0123456789abcdef"}}`,
		"GET /skep/v1/volumes/transfers": `{"transfers":[{"id":"one"}]}`,
	})
	for query, want := range map[string]string{
		"action=move":                "skep volume move shop_db.1 --to w1",
		"action=restore":             "skep volume restore shop_db.1 --backup 01234567 --node w1",
		"action=cancel&transfer=one": "skep volume cancel shop_db.1",
		"action=backup":              "skep volume backup shop_db.1",
		"action=test":                "skep volume test shop_db.1",
	} {
		b.wantCommand(t, query+"&volume=shop_db.1", want)
	}
}
