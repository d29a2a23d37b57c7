package server_test

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/kinds"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// kindSample is the message of a kind, and the key of a record that belongs to the stack shop if it can. A setting has no
// key, and ID stands for the ID of the service shop_web.
type kindSample struct {
	message proto.Message
	key     string
}

func samples() map[string]kindSample {
	return map[string]kindSample{
		"skep.admission":          {new(skepv1.AdmissionRules), ""},
		"skep.auto-prune":         {new(skepv1.AutoPrune), ""},
		"skep.backup":             {new(skepv1.BackupStatus), "shop_web/1"},
		"skep.backup-target":      {new(skepv1.BackupTarget), "nas"},
		"skep.bind-uses":          {new(skepv1.BindUses), "shop_web"},
		"skep.consent":            {new(skepv1.SwarmConsents), ""},
		"skep.defaults":           {new(skepv1.SwarmDefaults), ""},
		"skep.deployment":         {new(skepv1.Deployment), "shop"},
		"skep.deployment-history": {new(skepv1.DeploymentHistory), "shop"},
		"skep.deployment-part":    {new(skepv1.DeploymentPart), "shop/1/0"},
		"skep.notify-settings":    {new(skepv1.NotifySettings), ""},
		"skep.generation":         {new(skepv1.Generation), ""},
		"skep.dismissed-places":   {new(skepv1.DismissedPlaces), ""},
		"skep.dismissed-paths":    {new(skepv1.DismissedPaths), "ID"},
		"skep.ended-deployments":  {new(skepv1.EndedDeployments), "shop"},
		"skep.events":             {new(skepv1.EventChunk), "0"},
		"skep.follow":             {new(skepv1.FollowRecord), "ID"},
		"skep.former-manager":     {new(skepv1.FormerManager), "n9"},
		"skep.git":                {new(skepv1.GitRecord), "shop"},
		"skep.heartbeat":          {new(emptypb.Empty), ""},
		"skep.host-dir":           {new(skepv1.HostDirectory), "digest"},
		"skep.https":              {new(skepv1.HTTPSSettings), ""},
		"skep.https-account":      {new(skepv1.ACMEAccount), ""},
		"skep.https-certificate":  {new(skepv1.HostCertificate), "shop.example"},
		"skep.https-keys":         {new(skepv1.HTTPSKeys), ""},
		"skep.images":             {new(skepv1.KeptImages), ""},
		"skep.imported-project":   {new(skepv1.ImportedProject), "shop"},
		"skep.job":                {new(skepv1.JobRecord), "ID"},
		"skep.join-token":         {new(skepv1.JoinToken), "digest"},
		"skep.key-rotation":       {new(skepv1.KeyRotation), ""},
		"skep.level":              {new(skepv1.SwarmLevel), ""},
		"skep.limit":              {new(skepv1.StackLimit), "shop"},
		"skep.maintenance":        {new(skepv1.StackMaintenance), "shop"},
		"skep.net-policy":         {new(skepv1.SwarmNetPolicy), ""},
		"skep.notify":             {new(skepv1.NotifyRecord), "chat"},
		"skep.policy":             {new(skepv1.SwarmPolicy), ""},
		"skep.primary-slot":       {new(skepv1.Slot), "shop_web"},
		"skep.project-volume":     {new(skepv1.ProjectVolume), "shop_data"},
		"skep.registry-login":     {new(skepv1.RegistryLogin), "r.example"},
		"skep.recovery":           {new(skepv1.Recovery), ""},
		"skep.restore-hold":       {new(skepv1.RestoreHold), "shop_web/1"},
		"skep.restored-state":     {new(skepv1.RestoredState), ""},
		"skep.revision":           {new(skepv1.ServiceRevision), "ID/1"},
		"skep.rollouts":           {new(skepv1.ServiceRollouts), "ID"},
		"skep.signatures":         {new(skepv1.ImageSignatures), "digest"},
		"skep.socket-approval":    {new(skepv1.SocketApproval), "ID"},
		"skep.sso-provider":       {new(skepv1.IdentityProvider), "corp"},
		"skep.sso-secret":         {new(skepv1.ProviderSecret), "corp"},
		"skep.sso-session":        {new(skepv1.SignInSession), "epoch/digest"},
		"skep.stack":              {new(skepv1.StackHistory), "shop"},
		"skep.stack-copy":         {new(skepv1.StackCopy), "shop"},
		"skep.standby":            {new(skepv1.Standby), "shop_web/1"},
		"skep.transfer":           {new(skepv1.VolumeTransfer), "shop_web/1"},
		"skep.trust":              {new(skepv1.TrustRules), ""},
		"skep.unlock-peers":       {new(skepv1.UnlockPeers), ""},
		"skep.user":               {new(skepv1.User), "shop_data"},
		"skep.user-authority":     {new(skepv1.UserAuthority), ""},
		"skep.variables":          {new(skepv1.StackVariables), "shop"},
		"skep.volume":             {new(skepv1.VolumeRecord), "shop_data"},
		"skep.volume-index":       {new(skepv1.SlotIndex), "shop_web/1"},
		"skep.volume-settings":    {new(skepv1.VolumeSettings), ""},
		"skep.volumes":            {new(skepv1.SlotVolumes), "shop_web/1"},
	}
}

// filler sets the texts and bytes of a message: the fields that name its owner, and markers in all others.
type filler struct {
	// redacted is for the fields marked debug_redact, and plain for the others.
	redacted, plain string
	foundRedacted   bool
}

func (f *filler) fill(m protoreflect.Message, redacted bool, depth int) {
	owners := map[protoreflect.Name]string{"stack": "shop", "service": "shop_web", "name": "shop_data", "id": "1", "stacks": "shop"}
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		options, _ := field.Options().(*descriptorpb.FieldOptions)
		redacted, text := redacted || options.GetDebugRedact(), f.plain
		if redacted {
			f.foundRedacted, text = true, f.redacted
		} else if owners[field.Name()] != "" {
			text = owners[field.Name()]
		}
		set := func(of protoreflect.FieldDescriptor, v protoreflect.Value, put func(protoreflect.Value)) {
			switch {
			case of.Kind() == protoreflect.StringKind:
				put(protoreflect.ValueOfString(text))
			case of.Kind() == protoreflect.BytesKind:
				put(protoreflect.ValueOfBytes([]byte(text)))
			case of.Message() != nil && of.Message().ParentFile().Package() == "skep.v1" && depth < 5:
				f.fill(v.Message(), redacted, depth+1)
				put(v)
			}
		}
		switch {
		case field.IsList():
			list := m.Mutable(field).List()
			set(field, list.NewElement(), list.Append)
		case field.IsMap() && field.MapKey().Kind() == protoreflect.StringKind:
			values := m.Mutable(field).Map()
			set(field.MapValue(), values.NewValue(), func(v protoreflect.Value) { values.Set(protoreflect.ValueOfString("KEY").MapKey(), v) })
		case !field.IsMap():
			set(field, m.NewField(field), func(v protoreflect.Value) { m.Set(field, v) })
		}
	}
}

// marked is a stored record with markers.
type marked struct {
	kinds.Kind

	// confidential is in the part that only the kind's readers may read, and plain in other fields.
	confidential, plain string
}

// storeSamples stores a record of each kind that is not open to all users of the swarm.
func (s *teams) storeSamples(serviceID string) (stored []marked) {
	for i, k := range kinds.All() {
		one, ok := samples()[k.Name]
		if !ok {
			if model.IsOwn(k.Name) {
				s.Errorf("add %s to samples", k.Name)
			}
			continue
		}
		f := filler{redacted: fmt.Sprintf("redacted%03dx", i), plain: fmt.Sprintf("ordinary%03dx", i)} // 12 bytes have one form in base64
		f.fill(one.message.ProtoReflect(), false, 0)
		m := marked{k, f.redacted, f.plain}
		switch {
		case k.Readers == kinds.Everyone && f.foundRedacted:
			s.Errorf("%s has fields marked debug_redact, so not everyone may read it", k.Name)
		case k.Readers == kinds.Everyone && k.Owner == kinds.Swarm:
			continue
		case !f.foundRedacted:
			m.confidential = f.plain
		}
		name := strings.TrimSuffix(k.Name+"/"+strings.ReplaceAll(one.key, "ID", serviceID), "/")
		labels := map[string]string{history.ServiceLabel: "shop_web", history.StackLabel: "shop"}
		s.update(func(tx *store.Tx) error {
			if err := tx.DefineKind(rand.Reader, k.Name, ""); err != nil {
				return err
			}
			return tx.Create(&api.Resource{
				Id: fmt.Sprint("sample", i), Kind: k.Name, Annotations: &api.Annotations{Name: name, Labels: labels},
				Payload: must[*anypb.Any](s.T)(anypb.New(one.message)),
			})
		})
		stored = append(stored, m)
	}
	return stored
}

// readAll returns the responses to a user: of each GET route that is not a stream, and the list of resources.
func (s *teams) readAll(user string, routes []*httpapi.Route) map[string]string {
	fill := strings.NewReplacer("services/{id}", "services/shop_web", "{name}", "shop", "{id}", "1")
	responses := map[string]string{}
	for _, route := range routes {
		if route.Method() != http.MethodGet || regexp.MustCompile(`^/events|/logs$|/watch$|/rollouts$|/ui/`).MatchString(route.Path()) {
			continue
		}
		ctx, cancel := context.WithTimeout(s.as(user), 5*time.Second)
		w := httptest.NewRecorder()
		s.handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, fill.Replace(route.Path())+"?target=shop_web&timeout=1", nil))
		cancel()
		responses[route.Pattern] = w.Body.String()
	}
	list := must[*api.ListResourcesResponse](s.T)(api.NewControlClient(s.d.conn).ListResources(
		fixture.As(s.Context(), user), new(api.ListResourcesRequest)))
	responses["ListResources"] = string(must[[]byte](s.T)(proto.Marshal(list)))
	return responses
}

// TestReadersOfKinds stores records with markers, and compares who finds them with the declarations of their kinds.
func TestReadersOfKinds(t *testing.T) {
	s := newTeams(t)
	s.resign() // it would end the sample of a deployment
	s.update(func(tx *store.Tx) error {
		for _, role := range []string{"viewer", "auditor", "operator", "admin"} {
			if err := users.Put(tx, rand.Reader, &skepv1.User{Name: role, Role: role, Certificates: []*skepv1.UserCertificate{{Digest: role}}}); err != nil {
				return err
			}
		}
		return tx.Create(fixture.Service("web", "shop_web", func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = 0 }))
	})
	stored, routes := s.storeSamples("web"), allRoutes(t).Routes()
	has := func(text, marker string) bool {
		return strings.Contains(text, marker) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(marker)))
	}
	for user, role := range map[string]users.Role{
		"viewer": users.Viewer, "auditor": users.Auditor, "operator": users.Operator, "admin": users.Admin,
		"anna": users.Operator, "bert": users.Operator,
	} {
		responses := s.readAll(user, routes)
		for _, m := range stored {
			found := false
			for route, text := range responses {
				found = found || has(text, m.confidential)
				if has(text, m.confidential) && !m.Readers.Include(role) {
					t.Errorf("%s reads %s with %s", user, m.Name, route)
				}
				if user == "bert" && m.Owner != kinds.Swarm && (has(text, m.confidential) || has(text, m.plain)) {
					t.Errorf("another team reads %s with %s", m.Name, route)
				}
			}
			isControl := slices.Contains([]string{model.VariablesKind, model.ProjectVolumeKind, model.ProviderKind}, m.Name)
			if isControl && user != "bert" && m.Readers.Include(role) && !found {
				t.Errorf("%s does not find the marker of %s, so the test proves nothing", user, m.Name)
			}
		}
	}
}

// TestWritersOfKinds compares the routes that change records with the declarations of their kinds.
func TestWritersOfKinds(t *testing.T) {
	written := skepapi.WrittenKinds()
	for _, route := range allRoutes(t).Routes() {
		kind, declared := written[route.Pattern]
		delete(written, route.Pattern)
		belowAdmin := route.Role <= users.Operator && route.Role != users.Auditor && !route.Public
		changesSwarm := strings.HasPrefix(route.Path(), "/skep/v1/") || route.Scope == httpapi.Filtered
		switch {
		case !declared && belowAdmin && changesSwarm && route.Audited() && route.Method() != http.MethodGet:
			t.Errorf("add %s to WrittenKinds", route.Pattern)
		case kind == "":
		case kinds.Named(kind).Name == "":
			t.Errorf("%s writes the unknown kind %s", route.Pattern, kind)
		case kinds.Named(kind).Input == kinds.AdminsWrite && belowAdmin:
			t.Errorf("only admins may write %s, but %s needs the role %s", kind, route.Pattern, route.Role)
		case kinds.Named(kind).Changes == kinds.Listed && !route.Audited():
			t.Errorf("%s is not audited, so teams do not find its changes", route.Pattern)
		}
	}
	for pattern := range written {
		t.Errorf("WrittenKinds has %s, which is not a route", pattern)
	}
}

func TestTeamFindsItsChanges(t *testing.T) {
	s := newTeams(t)
	anna := s.as("anna")
	set := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"PASSWORD": marker}}
	must[*skepv1.SetVariablesResponse](t)(s.skep.SetVariables(anna, set))
	must[*skepv1.ListVariablesResponse](t)(s.skep.ListVariables(anna, "shop"))
	want := []string{"POST /skep/v1/variables/{name} shop"}
	for _, r := range []audit.Record{
		{What: "POST /skep/v1/volumes/remove", Object: "shop_data"},
		{What: "DELETE /volumes/{name...}", Object: "shop_data"},
		{What: "POST /skep/v1/volumes/failover", Object: "shop_db.1"},
		{What: "POST /skep/v1/git", Object: "shop", Change: "url: https://" + marker + "@git.example/shop"},
		{What: "POST /skep/v1/git/{name}/control", Object: "shop"},
		{What: "DELETE /skep/v1/git/{name}", Object: "shop"},
	} {
		r.Who, r.Outcome = "root", audit.Done
		s.log.Add(r)
		want = append(want, r.What+" "+r.Object)
	}
	s.log.Add(audit.Record{Who: "task", What: "POST /skep/v1/git/{name}/status", Object: "shop", Outcome: audit.Done})
	changes := func(ctx context.Context, text string) (list []string) {
		for _, c := range must[*skepclient.Changes](t)(s.skep.SearchChanges(ctx, skepclient.ChangesOptions{Text: text})).Records {
			list = append(list, strings.TrimSpace(c.What+" "+c.Object+strings.Repeat(" "+marker, strings.Count(c.Change, marker))))
		}
		return list
	}
	if got := changes(anna, ""); !slices.Equal(got, want) {
		t.Errorf("the team finds %q, want %q", got, want)
	}
	if got := append(changes(s.as("bert"), ""), changes(anna, marker)...); len(got) > 0 {
		t.Errorf("another team, or a search for the token, finds %q", got)
	}
	if got := changes(t.Context(), "read the variables"); !slices.Equal(got, []string{"GET /skep/v1/variables shop"}) {
		t.Errorf("an admin finds the reads %q", got)
	}
}
