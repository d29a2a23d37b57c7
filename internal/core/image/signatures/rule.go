package signatures

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
)

// Repository returns the repository of an image with its registry, as rules name it: docker.io/library/nginx
// for nginx:1.
func Repository(image string) string {
	image = imagecopies.WithoutTag(image)
	registry := logins.Registry(image)
	first, rest, ok := strings.Cut(image, "/")
	if ok && (logins.Registry(first+"/x") != logins.Hub || first == logins.Hub || first == "index.docker.io") {
		image = rest
	}
	if registry == logins.Hub && !strings.Contains(image, "/") {
		image = "library/" + image
	}
	return strings.ToLower(registry) + "/" + image
}

// withCanonicalRegistry rewrites the registry of an image or pattern, so that its other spellings do not escape a
// rule: case, a trailing dot, leading zeros in the port, and the default port.
func withCanonicalRegistry(repository string) string {
	first, rest, ok := strings.Cut(repository, "/")
	if !ok || !strings.ContainsAny(first, ".:") {
		return repository
	}
	host, port := strings.ToLower(first), ""
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host, port = host[:i], ":"+strings.TrimLeft(host[i+1:], "0")
	}
	if name := strings.TrimSuffix(host, "."); strings.Contains(name, ".") || name == "localhost" || port != "" {
		host = name
	}
	if port == ":443" && (strings.ContainsAny(host, ".:") || host == "localhost") { // otherwise only the port marks a registry
		port = ""
	}
	if host == "registry-1.docker.io" && port == "" {
		host = logins.Hub
	}
	return host + port + "/" + rest
}

// Pattern normalizes a rule's image pattern to its stored form: a repository, or a repository prefix
// followed by *.
func Pattern(text string) (string, error) {
	text = strings.TrimSpace(text)
	if _, rest, ok := strings.Cut(text, "://"); ok {
		text = rest
	}
	base, star := strings.CutSuffix(text, "*")
	base = strings.TrimSuffix(base, "/")
	switch {
	case star && base == "":
		return "*", nil
	case base == "" || strings.ContainsAny(base, "* \t\n\"'\\?[]{}") && !strings.HasPrefix(base, "["):
		return "", model.Errorf(model.Invalid, "%q is not a valid image pattern: write a repository like registry.example/shop/web, "+
			"several like 'registry.example/shop/*', or '*' for all", text)
	case star && !strings.HasSuffix(text, "/*"):
		return "", model.Errorf(model.Invalid, "%q is not a valid image pattern: the * must follow a slash, like 'registry.example/shop/*'", text)
	case !star && base != text:
		return "", model.Errorf(model.Invalid, "%q is not a valid image pattern: write '%s/*' for all below it", text, base)
	case !star:
		return Repository(base), nil
	case !strings.Contains(base, "/") && logins.Registry(base+"/x") != logins.Hub:
		return strings.ToLower(base) + "/*", nil // a whole registry
	case base == logins.Hub || base == "index.docker.io":
		return logins.Hub + "/*", nil
	}
	return strings.TrimSuffix(Repository(base+"/x"), "/x") + "/*", nil
}

func matches(pattern, repository string) bool {
	pattern = withCanonicalRegistry(pattern)
	base, star := strings.CutSuffix(pattern, "*")
	return star && strings.HasPrefix(repository, base) || pattern == repository
}

// RuleFor returns the most specific rule that matches an image, or nil if the image needs no
// signature.
func RuleFor(rules []*skepv1.TrustRule, image string) *skepv1.TrustRule {
	r := ruleOf(rules, image)
	if len(r.GetKeys()) == 0 {
		return nil
	}
	return r
}

// Matching returns the rules that require a signature for an image: for each team, stack and mode the most specific one.
// An exemption lifts the broader rules of its own team or stack only. An enforced one also lifts those that warn.
func Matching(rules []*skepv1.TrustRule, image string) []*skepv1.TrustRule {
	var list []*skepv1.TrustRule
	for _, r := range rules {
		if image == model.GitImage || !matches(r.GetImages(), Repository(withCanonicalRegistry(image))) {
			continue
		}
		rivals := slices.DeleteFunc(slices.Clone(rules), func(o *skepv1.TrustRule) bool {
			return o.GetTeam() != r.GetTeam() || o.GetStack() != r.GetStack() || o.GetWarn() && !r.GetWarn()
		})
		if RuleFor(rivals, image) == r {
			list = append(list, r)
		}
	}
	return list
}

// ruleOf is like RuleFor but also returns rules that require no signature.
func ruleOf(rules []*skepv1.TrustRule, image string) *skepv1.TrustRule {
	repository := Repository(withCanonicalRegistry(image))
	var best *skepv1.TrustRule
	for _, r := range rules {
		if matches(r.GetImages(), repository) && (best == nil || longer(r.GetImages(), best.GetImages())) {
			best = r
		}
	}
	return best
}

// longer reports whether pattern a is more specific than b. At equal length, an exact repository beats a wildcard.
func longer(a, b string) bool {
	if len(a) == len(b) {
		return !strings.HasSuffix(a, "*")
	}
	return len(a) > len(b)
}

// Refusal returns the reason why a rule rejects an image reference with a digest, or "" if it is allowed. A nil
// rule allows every image.
func Refusal(rule *skepv1.TrustRule, image string, known []*skepv1.ImageSignature) string {
	if len(rule.GetKeys()) == 0 {
		return ""
	}
	name, verb, flag := rule.GetImages(), " refuses", ""
	if rule.GetTeam() != "" || rule.GetStack() != "" {
		scope := teams.Describe(rule.GetTeam(), rule.GetStack())
		name, flag = name+" of "+scope, " --"+scope
	}
	if rule.GetWarn() {
		verb = " warns of"
	}
	begin := "rule " + name + verb + " image " + image + ": "
	digest := imagecopies.Digest(image)
	switch {
	case digest == "":
		return begin + "its digest is unknown, so no signature can be verified: pin it with @sha256:…, " +
			"or push it to a registry that managers can reach"
	case SignedBy(rule.GetKeys(), digest, known) != nil:
		return ""
	}
	why := "it has no signature"
	for _, s := range known {
		if About(s, digest) {
			why = "it is signed, but not"
			break
		}
	}
	return begin + why + " by " + keyNames(rule) + ": sign it with cosign, or have an admin change the rule (skep trust rm '" +
		rule.GetImages() + "'" + flag + ")"
}

// keyNames lists the keys of a rule for use in a message.
func keyNames(rule *skepv1.TrustRule) string {
	var names []string
	for _, k := range rule.GetKeys() {
		names = append(names, k.GetName()+" ("+Fingerprint(k)[:8]+"…)")
	}
	return strings.Join(names, " or ")
}

// Info describes a rule for users.
func Info(r *skepv1.TrustRule) *skepv1.TrustInfo {
	info := &skepv1.TrustInfo{Images: r.GetImages(), Team: r.GetTeam(), Stack: r.GetStack(), Warn: r.GetWarn()}
	for _, k := range r.GetKeys() {
		info.Keys = append(info.Keys, Describe(k))
	}
	return info
}
