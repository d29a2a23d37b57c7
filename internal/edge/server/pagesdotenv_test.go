package server_test

import (
	"bytes"
	"html"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/release/variables"
)

// dropEnv plans a form with the file .env. It returns the form that applies the plan.
func (b *browser) dropEnv(form url.Values, content string) (apply url.Values, status int, text string) {
	b.Helper()
	var body bytes.Buffer
	w := multipart.NewWriter(&body)
	for key := range form {
		if err := w.WriteField(key, form.Get(key)); err != nil {
			b.Fatal(err)
		}
	}
	part, err := w.CreateFormFile("files", ".env")
	if err != nil {
		b.Fatal(err)
	}
	_, _ = part.Write([]byte(content)) // it is in memory
	if err := w.Close(); err != nil {
		b.Fatal(err)
	}
	status, page, text := b.send("POST", "plan", w.FormDataContentType(), &body)
	apply = maps.Clone(form)
	for _, m := range hidden.FindAllStringSubmatch(page, -1) {
		apply.Set(m[1], html.UnescapeString(m[2]))
	}
	return apply, status, text
}

func TestDroppedEnvIsStored(t *testing.T) {
	b, c, _ := withPages(t)
	form := url.Values{"action": {"deploy"}, "file": {"name: shop\nservices: {web: {image: app:1, environment: {MODE: '${MODE:-dev}'}}}\n"}}
	deployWith := func(content string, says ...string) {
		t.Helper()
		apply, _, text := b.dropEnv(form, content)
		b.wants(text, says...)
		if strings.Contains(text, "open sesame") {
			t.Errorf("the plan has a value: %s", text)
		}
		if status, text := b.upload("apply", apply, map[string]string{".env": content}); status != http.StatusSeeOther {
			t.Fatalf("apply: %d %s", status, text)
		}
	}
	want := func(mode string, stored map[string]string) {
		t.Helper()
		if got := variables.Records().Get(b.state.View(), "shop").GetValues(); !maps.Equal(got, stored) {
			t.Errorf("the variables are %q, want %q", got, stored)
		}
		wait(t, func() bool {
			found, err := c.ServiceInspect(t.Context(), "shop_web", client.ServiceInspectOptions{})
			return err == nil && slices.Contains(found.Service.Spec.TaskTemplate.ContainerSpec.Env, "MODE="+mode)
		})
	}
	const content = "\ufeff# from Windows\r\nexport MODE=prod\r\nKEY='open sesame'\r\nURL=\"https://${MODE}.test\"\r\n" +
		"FORMAT='{{.ID}} {{'\r\nCOMPOSE_PROFILES=none\r\n"
	stored := map[string]string{"MODE": "prod", "KEY": "open sesame", "URL": "https://prod.test", "FORMAT": "{{.ID}} {{"}

	_, _, text := b.dropEnv(form, content)
	b.wants(text, "Store .env as the variables of shop", ".env is not stored")
	form.Set("storeenv", "on")
	deployWith(content, "store variable KEY", "create service shop_web", "skep env set shop --env-file .env skep deploy --name shop")
	want("prod", stored)

	t.Log("The file alone keeps the value.")
	if _, text := b.plan(form); strings.Contains(text, "environment MODE") || strings.Contains(text, "would lose") {
		t.Errorf("without .env: %s", text)
	}

	t.Log("Another file replaces its variables, also in its own deployment, and keeps the others.")
	deployWith("MODE=staging\n", "replace the stored value of MODE", "environment MODE")
	stored["MODE"] = "staging"
	want("staging", stored)

	t.Log("A variable that changes no service is stored too.")
	deployWith("OTHER=1\n", "store variable OTHER")
	stored["OTHER"] = "1"
	want("staging", stored)

	for bad, why := range map[string]string{
		"URL=https://${MODE}.test\n": "refers to other stored variables in URL", "# none\n": "no variable",
	} {
		if _, status, text := b.dropEnv(form, bad); status != http.StatusBadRequest || !strings.Contains(text, why) {
			t.Errorf("%q: %d %s", bad, status, text)
		}
	}
	b.role = "viewer"
	if status, _ := b.upload("apply", form, map[string]string{".env": "MODE=x\n"}); status != http.StatusForbidden {
		t.Errorf("a viewer stores variables: %d", status)
	}
}
