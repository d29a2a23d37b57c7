package https

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestOAuth2Proxy deploys the example of docs/use/https-auth.md, and signs in to Mailpit in a browser.
func TestOAuth2Proxy(t *testing.T) {
	harness.SkipUnlessFull(t)
	proxy, mailpit := installed(t, "oauth2proxy"), installed(t, "mailpit/bin/mailpit")
	s := harness.NewSwarm(t, 1, 0)
	lan := s.NewExternalHost(t)
	stack := documentedStack(t, "https-auth.md", "https://id.example.com", startProvider(t, lan),
		"quay.io/oauth2-proxy/oauth2-proxy:v7.15.6", importProgram(t, s, proxy),
		"axllent/mailpit", importProgram(t, s, mailpit)+"\n    command: [--database=/mail.db, --disable-version-check]")
	w := wiki{Project: s.NewProject(t, "tools", stack), lan: lan, roots: s.EnableHTTPS(t, "m1")}
	w.Write(t, "login.cfg", fmt.Sprintf("client_secret = %q\ncookie_secret = %q\n", "secret", strings.Repeat("c", 32)))
	w.Must(t, "", harness.DeployAndWait)
	w.label(t, "tools_mail", "--label-add", "skep.https.compress=true", "--label-add", "skep.https.sticky=true")
	const inbox = "https://mail.example.test/"
	w.want(t, "m1", inbox, "302 http://"+lan.Addr.String())
	w.want(t, "m1", "https://login.example.test/ping", "200")

	defer func() {
		if t.Failed() {
			t.Log(w.Skep(t, "", "logs", "tools_login"))
		}
	}()
	browser := startBrowser(t, lan, s.Node(t, "m1").Addr)
	step := func(action chromedp.Action[chromedp.Void], want string) {
		t.Helper()
		if err := chromedp.Do(browser, action); err != nil {
			t.Fatalf("the step that leads to %q: %v", want, err)
		}
		harness.Eventually(t, time.Minute, "the page shows "+want, func() error {
			text, err := chromedp.Run(browser, chromedp.Evaluate[string]("document.body.innerText"))
			if err != nil {
				return err
			}
			return harness.Contains(text, want)
		})
	}
	step(chromedp.Navigate(inbox), "Choose an account")
	step(chromedp.Click(chromedp.ID("outsider")), "Forbidden")
	w.Must(t, "", "logs tools_login", "otto@other.test", "unauthorized")
	step(chromedp.Navigate(inbox), "Choose an account")
	step(chromedp.Click(chromedp.ID("employee")), "Inbox")
	harness.Eventually(t, time.Minute, "the page opens its websocket", func() error {
		log, _ := w.Skep(t, "", "logs", "--https", "tools_mail")
		return harness.Contains(log, "/api/events HTTP/1.1 101")
	})
	// The page learns of the message through that websocket.
	step(chromedp.Evaluate[chromedp.Void](`void fetch("/api/v1/send", {method: "POST", body: JSON.stringify(
		{From: {Email: "a@example.test"}, To: [{Email: "b@example.test"}], Subject: "Quarterly figures", Text: "Hello"})})`), "Quarterly figures")
	w.label(t, "tools_login", "--replicas", "0")
	w.want(t, "m1", inbox, "503")
	step(chromedp.Navigate(inbox), "503 Service Unavailable")
	w.label(t, "tools_login", "--replicas", "1")
	w.want(t, "m1", inbox, "302")
	step(chromedp.Navigate(inbox), "Quarterly figures")
	step(chromedp.Navigate("https://login.example.test/oauth2/sign_out"), "Choose an account")
	step(chromedp.Navigate(inbox), "Choose an account")
}

// importProgram creates an image of a program with its shared libraries, and returns its name.
func importProgram(t *testing.T, s *harness.Swarm, program string) string {
	t.Helper()
	name, archive := filepath.Base(program), filepath.Join(t.TempDir(), "image.tar")
	tar := []string{"-chf", archive, "-C", filepath.Dir(program), name}
	if loader := harness.DynamicLoader(t, program); loader != "" {
		tar = append(tar, "-C", "/", loader[1:])
		for _, library := range regexp.MustCompile(`=> /(\S+)`).FindAllStringSubmatch(harness.Run(t, "ldd", program), -1) {
			tar = append(tar, library[1])
		}
	}
	harness.Run(t, "tar", tar...)
	image := "skep.test/" + name + ":1"
	s.Docker(t, "m1", "import", "--change", fmt.Sprintf("ENTRYPOINT [%q]", "/"+name), archive, image)
	return image
}

// startBrowser starts Chromium on the LAN, where all test domains lead to a node.
func startBrowser(t *testing.T, lan *harness.ExternalHost, node string) context.Context {
	t.Helper()
	launcher := filepath.Join(t.TempDir(), "chromium")
	script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=%s chromium --no-proxy-server --ignore-certificate-errors "+
		"'--host-resolver-rules=MAP *.test %s' \"$@\"\n", lan.NetNS, node)
	if err := os.WriteFile(launcher, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	browser, end := chromedp.NewContext(ctx, chromedp.WithAllocatorOptions(chromedp.ExecPath(launcher), chromedp.NoSandbox))
	t.Cleanup(end)
	// Mailpit reports a failed request with alert(), and a dialog that opens during a navigation blocks it.
	noAlerts := page.AddScriptToEvaluateOnNewDocumentParams{Source: "window.alert = console.error"}
	if _, err := chromedp.Call(browser, page.AddScriptToEvaluateOnNewDocument, noAlerts); err != nil {
		t.Fatal(err)
	}
	return browser
}
