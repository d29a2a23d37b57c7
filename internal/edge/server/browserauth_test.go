package server_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

func TestBrowserSignIn(t *testing.T) {
	u := newNamedUI(t)
	laptop, phone := u.newClient(0), u.newClient(1)
	const stack = "/skep/v1/ui/stack?name=shop"
	page := laptop.get(uiName+stack).want(http.StatusForbidden, `href="/signin/corp?next=%2fskep%2fv1%2fui%2fstack%3fname%3dshop"`)
	if strings.Contains(page.Body.String(), "jobs") || page.Header().Get("Strict-Transport-Security") == "" {
		t.Errorf("the page offers the provider of jobs, or lacks HSTS: %v", page.Header())
	}
	callback := laptop.visitProvider("/signin/corp?next="+url.QueryEscape(stack), nil)
	laptop.manager = 1
	cookies := laptop.get(callback).want(http.StatusSeeOther, stack).Header().Values("Set-Cookie")
	if !strings.HasSuffix(cookies[len(cookies)-1], "; Path=/; Max-Age=28800; HttpOnly; Secure; SameSite=Lax") {
		t.Errorf("the cookies are %q", cookies)
	}
	laptop.manager = 0
	if seen := laptop.get(uiName+stack).want(http.StatusOK, "user devs (alice@example.com)").Header().Get("Seen-Cookie"); seen != "" {
		t.Errorf("the API gets the cookie %q", seen)
	}
	laptop.get(callback).want(http.StatusForbidden, "This sign-in has expired")
	phone.signIn(nil).want(http.StatusSeeOther, overview)

	laptop.post(uiName+"/skep/v1/ui/signout", nil).want(http.StatusOK, "You have signed out", "Sign in with corp")
	session, _, _ := strings.Cut(cookies[len(cookies)-1], ";")
	laptop.get(uiName+overview, "Cookie", session).want(http.StatusForbidden, "Your session has expired, or was revoked")
	phone.get(uiName + overview).want(http.StatusOK)
	u.elapsed.Store(int64(8*time.Hour + time.Second))
	phone.get(uiName+overview, "Accept", "*/*").want(http.StatusForbidden, "Reload the page to sign in")
}

func TestBrowserSignInRefusals(t *testing.T) {
	u := newNamedUI(t)
	u.addUser("audit", "auditor", "groups=audit")
	for name, c := range map[string]struct {
		claims   fakeidp.Claims
		old, new string
		want     string
	}{
		"state":    {old: "state=", new: "state=x", want: "This sign-in has expired"},
		"code":     {old: "code=", new: "code=x", want: "invalid_grant"},
		"path":     {old: "/127.0.0.1", new: "/other.test", want: "from another provider"},
		"issuer":   {old: "?", new: "?iss=https://other.test&", want: "from another provider"},
		"denial":   {old: "?", new: "?error=access_denied&error_description=call+us&", want: "(<code>access_denied</code>). Try again"},
		"nonce":    {claims: fakeidp.Claims{"nonce": "other"}, want: "belongs to another sign-in"},
		"audience": {claims: fakeidp.Claims{"aud": "other"}, want: "another client"},
		"outsider": {claims: fakeidp.Claims{"groups": []string{"<b>"}}, want: "groups=&#34;&lt;b&gt;&#34;"},
		"auditor":  {claims: fakeidp.Claims{"groups": []string{"audit"}}, want: "auditors cannot use the web UI"},
	} {
		t.Log(name)
		client := u.newClient(0)
		client.get(strings.Replace(client.visitProvider("/signin/corp", c.claims), c.old, c.new, 1)).
			want(http.StatusForbidden, c.want, "Sign in with corp")
		client.get(uiName + overview).want(http.StatusForbidden)
	}
	client := u.newClient(0)
	u.newClient(0).get(client.visitProvider("/signin/corp", nil)).want(http.StatusForbidden, "another browser")
	client.get(uiName+"/signin/jobs").want(http.StatusNotFound, "no such provider")
	if stored := users.Sessions().List(u.d.state.View(), ""); len(stored) > 0 {
		t.Errorf("refused sign-ins have stored %v", stored)
	}
	for range 200 {
		client.get(uiName + "/signin/none")
	}
	client.get(uiName+"/signin/corp").want(http.StatusTooManyRequests, "Wait for a minute")
}

func TestBrowserSignInStaysOnTheSite(t *testing.T) {
	client := newNamedUI(t).newClient(0)
	for _, next := range []string{"//other.test", "https://other.test/skep/v1/ui/x", "/skep/v1/ui/../../..//other.test"} {
		got := client.get(client.visitProvider("/signin/corp?next="+url.QueryEscape(next), nil)).Header().Get("Location")
		if got != overview {
			t.Errorf("%s leads to %s", next, got)
		}
	}
}

func TestBrowserChoosesAUser(t *testing.T) {
	u := newNamedUI(t)
	u.addUser("staff", "viewer", "groups=staff")
	u.addUser("bosses", "admin", "groups=bosses")
	client := u.newClient(0)
	client.signIn(nil).want(http.StatusSeeOther, "/choose")
	client.get(uiName + overview).want(http.StatusForbidden)
	client.get(uiName+"/choose").want(http.StatusOK, "operator of the whole swarm", `value="staff"`)
	client.post(uiName+"/choose", url.Values{"user": {"bosses"}}).want(http.StatusOK, "Choose a user")
	cookie := client.post(uiName+"/choose", url.Values{"user": {"staff"}}).want(http.StatusSeeOther, overview).Header().Get("Set-Cookie")
	client.get(uiName+overview).want(http.StatusOK, `"viewer"`)
	session, _, _ := strings.Cut(cookie, ";")
	client.get(uiName+overview, "Cookie", strings.Replace(session, "staff", "bosses", 1)).want(http.StatusForbidden)
	client.get(uiName+overview, "Cookie", strings.Replace(session, "staff", "devs", 1)).want(http.StatusForbidden)
	client.signIn(nil).want(http.StatusSeeOther, "/choose")
	client.get(uiName+overview, "Cookie", session).want(http.StatusForbidden)
}

func TestBrowserLinkOnASecondDevice(t *testing.T) {
	u := newNamedUI(t)
	link, laptop, phone := u.addLink("bob", "viewer"), u.newClient(0), u.newClient(1)
	phone.post(uiName+"/revoke", link).want(http.StatusConflict, "No browser has opened")
	if cookie := laptop.post(uiName+"/", link).want(http.StatusSeeOther, overview).Header().Get("Set-Cookie"); !strings.Contains(cookie, "Max-Age=259") {
		t.Errorf("the cookie of a link for 30 days is %q", cookie)
	}
	laptop.post(uiName+"/", link).want(http.StatusSeeOther, overview)
	phone.post(uiName+"/", link).want(http.StatusForbidden, "Each device needs its own link", `action="/revoke"`)
	phone.get(uiName + overview).want(http.StatusForbidden)
	laptop.get(uiName+overview).want(http.StatusOK, "user bob")
	phone.post(uiName+"/revoke", link).want(http.StatusOK, "The link is revoked")
	laptop.get(uiName+overview).want(http.StatusForbidden, "was revoked")
}

func TestOtherSitesCannotReplaceASession(t *testing.T) {
	u := newNamedUI(t)
	client, other := u.newClient(0), u.addLink("other", "viewer")
	client.post(uiName+"/", u.addLink("bob", "viewer")).want(http.StatusSeeOther)
	client.post(uiName+"/", other).want(http.StatusOK, "This browser is signed in as bob")
	client.get(uiName+"/signin/corp", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "document").
		want(http.StatusOK, "Sign in with corp")
	client.get(uiName+overview).want(http.StatusOK, "user bob")
	other.Set("replace", "true")
	client.post(uiName+"/", other).want(http.StatusSeeOther)
	client.get(uiName+overview).want(http.StatusOK, "user other")
}

func TestAdminsAreOperatorsAtTheName(t *testing.T) {
	u := newNamedUI(t)
	u.addUser("bosses", "admin", "groups=bosses")
	withSSO, withLink := u.newClient(0), u.newClient(0)
	withSSO.signIn(fakeidp.Claims{"groups": []string{"bosses"}}).want(http.StatusSeeOther)
	withLink.post(uiName+"/", u.addLink("root", "admin")).want(http.StatusSeeOther)
	for _, client := range []*uiClient{withSSO, withLink} {
		u.page = nil
		client.get(uiName+overview).want(http.StatusOK, `"operator"`)
		// The actions of pages call the API in this way.
		call := func(method, path, body string) response {
			u.page = func(w http.ResponseWriter, r *http.Request) {
				r.Method, r.URL.Path = method, path
				u.api.ServeHTTP(w, r)
			}
			return client.do(t.Context(), http.MethodPost, uiName+overview, strings.NewReader(body), "Content-Type", "application/json")
		}
		refused := 0
		for _, route := range u.api.Routes() {
			if route.Role == users.Admin || route.Role == users.Auditor {
				method, path, _ := strings.Cut(strings.NewReplacer("{", "", "}", "", "...", "").Replace(route.Pattern), " ")
				call(method, path, "{}").want(http.StatusForbidden, "use `skep ui` or the CLI")
				refused++
			}
		}
		if refused < 30 {
			t.Errorf("only %d routes need an admin", refused)
		}
		const withMount = `{"Name":"x","TaskTemplate":{"ContainerSpec":{"Image":"x","Mounts":[{"Type":"bind","Source":"/","Target":"/h"}]}}}`
		call(http.MethodPost, "/services/create", withMount).want(http.StatusForbidden, "admin")
	}
}

func TestNameRefusesOtherSessions(t *testing.T) {
	u := newNamedUI(t)
	link, session := u.addLink("root", "admin"), users.LinkText("root", "session")
	must[*skepv1.OpenLinkResponse](t)(u.people.OpenLink(t.Context(), &skepv1.OpenLinkRequest{ // as at --ui-addr
		Name: "root", Link: users.LinkDigest(link.Get("code")), Session: users.LinkDigest(session),
	}))
	client := u.newClient(0)
	client.get(uiName+overview, "Cookie", "__Host-skep-session="+session).want(http.StatusForbidden)
	client.post(uiName+"/", link, "Cookie", "__Host-skep-session="+session).want(http.StatusForbidden, "This link is in use")
}

func TestOtherSitesOnlyNavigate(t *testing.T) {
	client := newNamedUI(t).newClient(0)
	client.signIn(nil).want(http.StatusSeeOther)
	fetch := func(site, mode, dest string) []string {
		return []string{"Sec-Fetch-Site", site, "Sec-Fetch-Mode", mode, "Sec-Fetch-Dest", dest}
	}
	client.get(uiName+overview, fetch("cross-site", "navigate", "document")...).want(http.StatusOK)
	client.post(uiName+overview, nil, fetch("same-origin", "cors", "empty")...).want(http.StatusOK)
	client.post(uiName+overview, nil, fetch("same-site", "navigate", "document")...).want(http.StatusForbidden, "Cross-origin")
	for _, header := range [][]string{
		fetch("same-site", "navigate", "iframe"), fetch("same-site", "no-cors", "script"), fetch("same-site", "cors", "empty"),
		{"Origin", "https://shop.example.test", "Upgrade", "websocket"},
		{"Origin", "null"},
	} {
		client.get(uiName+overview, header...).want(http.StatusForbidden, "Cross-origin")
	}
	for _, path := range []string{"/containers/json", "/skep/v1/users", "/skep/v1/ui/../users", "/skep/v1/ui/%2e%2e/users", "/skep/v1/login"} {
		client.get(uiName+path).want(http.StatusNotFound, "Page not found")
	}
	client.get("https://shop.example.test"+overview).want(http.StatusMisdirectedRequest, "skep ui serve")
}

func TestAllowedAddresses(t *testing.T) {
	u := newNamedUI(t)
	u.serve(&skepv1.UISettings{Host: "admin.example.test", Allow: []string{"203.0.113.0/24"}}, "192.0.2.0/24")
	client := u.newClient(0)
	client.get(uiName+"/", "X-Forwarded-For", "203.0.113.1").want(http.StatusForbidden, "your address, 198.51.100.7")
	client.from = "192.0.2.9:80"
	client.get(uiName+"/", "X-Forwarded-For", "203.0.113.1, 198.51.100.8").want(http.StatusForbidden, "your address, 198.51.100.8")
	client.get(uiName+"/", "X-Forwarded-For", "203.0.113.1").want(http.StatusOK)
}

// TestRequestsEndWithTheirSession covers live pages and commands, which can last for hours.
func TestRequestsEndWithTheirSession(t *testing.T) {
	for name, end := range map[string]func(*uiClient){
		"sign-out": func(c *uiClient) { c.post(uiName+"/skep/v1/ui/signout", nil).want(http.StatusOK) },
		"removal": func(c *uiClient) {
			must[*skepv1.RemoveUserResponse](c.T)(c.people.RemoveUser(c.Context(), &skepv1.RemoveUserRequest{Name: "devs"}))
		},
		"role": func(c *uiClient) {
			must[*skepv1.ChangeUserResponse](c.T)(c.people.ChangeUser(c.Context(), &skepv1.ChangeUserRequest{Name: "devs", Role: "viewer"}))
		},
		"allow": func(c *uiClient) {
			c.serve(&skepv1.UISettings{Host: "admin.example.test", Allow: []string{"203.0.113.0/24"}})
		},
		"off": func(c *uiClient) { c.serve(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			client, began, ended := newNamedUI(t).newClient(0), make(chan struct{}), make(chan struct{})
			client.signIn(nil).want(http.StatusSeeOther)
			client.page = func(_ http.ResponseWriter, r *http.Request) {
				close(began)
				<-r.Context().Done()
			}
			go func() {
				defer close(ended)
				client.get(uiName + overview)
			}()
			<-began
			end(client)
			select {
			case <-ended:
			case <-time.After(10 * time.Second):
				t.Error("the request continues")
			}
		})
	}
}
