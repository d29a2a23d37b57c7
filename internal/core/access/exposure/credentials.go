package exposure

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
)

// Kind is a kind of credential, as a message names it.
type Kind string

// The kinds, in the order in which docs/operate/credentials.md replaces them.
const (
	NodeCA        Kind = "the node CA and the join tokens"
	UnlockKey     Kind = "the unlock key"
	RecoveryKey   Kind = "recovery keys"
	UserCA        Kind = "the user CA"
	LocalRoot     Kind = "the local HTTPS root"
	HTTPSKey      Kind = "HTTPS keys"
	ACMEAccount   Kind = "the key of the ACME account"
	EABKey        Kind = "the key of the external ACME account"
	TSIGKey       Kind = "the TSIG key"
	GitCredential Kind = "git credentials"
	ClientSecret  Kind = "SSO client secrets" //nolint:gosec // a name
	Notification  Kind = "notification URLs and keys"
	RegistryLogin Kind = "registry logins"
	PullLogin     Kind = "registry credentials of services"
	Secret        Kind = "secrets"
)

// Credential is one credential in the swarm's state.
type Credential struct {
	Kind Kind
	// Name is that of the target, host, stack, provider, registry or secret. It is "" if the swarm has one of the kind.
	Name string

	value []byte
	// isDormant is set if nothing uses it, and no command can replace it, until HTTPS is enabled.
	isDormant bool
}

// credentials is a list under construction.
type credentials []Credential

func (list *credentials) add(kind Kind, name string, values ...[]byte) {
	for _, value := range values {
		if len(value) > 0 {
			*list = append(*list, Credential{Kind: kind, Name: name, value: value})
		}
	}
}

// credentialsOf returns the credentials in the whole state, by kind.
func credentialsOf(s *store.Snapshot) []Credential {
	var list credentials
	ca := s.Cluster().GetRootCa()
	list.add(NodeCA, "", ca.GetCaKey(), ca.GetRootRotation().GetCaKey(),
		[]byte(ca.GetJoinTokens().GetManager()), []byte(ca.GetJoinTokens().GetWorker()))
	for _, key := range s.Cluster().GetUnlockKeys() {
		list.add(UnlockKey, "", key.GetKey())
	}
	for _, target := range backups.Targets(s) {
		list.add(RecoveryKey, target.GetName(), []byte(target.GetRecoveryKey()))
	}
	if root, _ := users.Authority(s); root != nil { // one that cannot be read signs nothing
		list.add(UserCA, "", root.CertPEM)
	}
	list = append(list, httpsCredentials(s)...)
	for _, r := range gitsource.Records().List(s, "") {
		if source := r.GetSource(); gitsource.UsesSSH(source) {
			list.add(GitCredential, source.GetStack(), r.GetKeySeed())
		} else {
			list.add(GitCredential, source.GetStack(), []byte(r.GetToken()))
		}
	}
	for _, p := range signin.Providers().List(s, "") {
		list.add(ClientSecret, p.GetName(), []byte(signin.SecretOf(s, p)))
	}
	for _, r := range (store.Collection[*skepv1.NotifyRecord]{Kind: model.NotifyKind}).List(s, "") { // package notify imports health
		t := r.GetTarget()
		list.add(Notification, t.GetName(), []byte(t.GetUrl()), []byte(t.GetKey()), []byte(t.GetHeartbeatUrl()))
	}
	for _, login := range logins.All(s) {
		list.add(RegistryLogin, login.GetRegistry(), []byte(login.GetPassword()))
	}
	for service := range s.Services() {
		auth := logins.Decode(service.GetSpec().GetTask().GetContainer().GetPullOptions().GetRegistryAuth())
		if auth != nil {
			list.add(PullLogin, model.NameOf(service), []byte(auth.Password), []byte(auth.IdentityToken))
		}
	}
	for secret := range s.Secrets() {
		if secretspec.FormerValueOf(secret) == "" && !secretspec.IsRemoved(secret) {
			list.add(Secret, model.NameOf(secret), secret.GetSpec().GetData())
		}
	}
	return list
}

func httpsCredentials(s *store.Snapshot) []Credential {
	var root, list credentials
	keys := certs.Keys().Get(s)
	root.add(LocalRoot, "", keys.GetLocalKey())
	for _, r := range certs.Records().List(s, "") {
		list.add(HTTPSKey, r.GetHost(), r.GetCurrent().GetKey(), r.GetOrder().GetKey())
	}
	list.add(ACMEAccount, "", keys.GetAccountKey(), keys.GetNextAccountKey())
	list.add(EABKey, "", keys.GetEabKey())
	list.add(TSIGKey, "", keys.GetTsigSecret())
	isEnabled := routes.Settings().Get(s).GetEnabled()
	for i := range list {
		list[i].isDormant = !isEnabled
	}
	return slices.Concat(root, list)
}
