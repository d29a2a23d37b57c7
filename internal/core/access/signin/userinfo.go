package signin

import "maps"

// WithUserInfo returns the token with the claims that only the provider's UserInfo response has. It never replaces a
// claim, and adds none that describes the token itself. A response about another subject is discarded.
func (t Token) WithUserInfo(info Claims) Token {
	if subject := t.Claims.text("sub"); subject == "" || info.text("sub") != subject {
		t.LacksUserInfo = true
		return t
	}
	// An address from one source must not count as verified because of the other.
	agrees := func(name string) bool { return t.Claims[name] == nil || t.Claims.text(name) == info.text(name) }
	takesEmail := agrees("email") && agrees("email_verified")
	t.Claims = maps.Clone(t.Claims)
	for name, value := range info {
		isEmail := name == "email" || name == "email_verified"
		if t.Claims[name] == nil && !isProtocol(name) && (takesEmail || !isEmail) {
			t.Claims[name] = value
		}
	}
	return t
}

// explain adds to the refusal of a token's claims that some may be missing. It returns nil for nil.
func (t Token) explain(refusal error) error {
	if refusal == nil || !t.LacksUserInfo {
		return refusal
	}
	return denyf("%v. The swarm could not read the provider's UserInfo, which may have further claims, so first try again", refusal)
}
