package admissionrules

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// stackImage is the label that holds the image of a stack's service as written in the Compose file. Clients add a
// digest to the image in the spec automatically.
const stackImage = "com.docker.stack.image"

// named returns a service's images, including mounted ones, with the tag "latest" added where there is neither a tag
// nor a digest. Invalid references are skipped; they are rejected elsewhere.
func named(spec *api.ServiceSpec) []reference.Named {
	var out []reference.Named
	for _, image := range imagespec.ImagesOf(spec.GetTask().GetContainer()) {
		if n, err := reference.ParseNormalizedNamed(image); err == nil {
			out = append(out, reference.TagNameOnly(n))
		}
	}
	return out
}

// shown formats an image as the user wrote it: without the digest that a client added to its tag.
func shown(n reference.Named) string {
	if t, ok := n.(reference.Tagged); ok {
		return reference.FamiliarName(n) + ":" + t.Tag()
	}
	return reference.FamiliarString(n)
}

// dockerHub lists the aliases of docker.io.
const dockerHub = " index.docker.io registry-1.docker.io registry.hub.docker.com hub.docker.com "

func readRegistry(v string) (string, error) {
	v = strings.ToLower(strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(v, "https://"), "http://"), "/"))
	host, rest, _ := strings.Cut(v, "/")
	if strings.Contains(dockerHub, " "+host+" ") {
		v = strings.TrimSuffix("docker.io/"+rest, "/")
		host = "docker.io"
	}
	if !strings.ContainsAny(host, ".:") && host != "localhost" {
		return "", fmt.Errorf("%q does not begin with the name of a registry: write registry.example.com, "+
			"or docker.io/%s for Docker Hub images", v, v)
	}
	if _, err := reference.ParseNormalizedNamed(v + "/x"); err != nil {
		return "", fmt.Errorf("%q is not a registry with an optional repository prefix: %w", v, err)
	}
	return v, nil
}

func otherRegistries(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	var out []Finding
	for _, n := range named(spec) {
		full := strings.ToLower(reference.Domain(n)) + "/" + reference.Path(n)
		if slices.ContainsFunc(values, func(v string) bool { return full == v || strings.HasPrefix(full, v+"/") }) {
			continue
		}
		what := "image " + shown(n)
		if reference.Domain(n) == "docker.io" {
			what += " from docker.io"
		}
		out = append(out, Finding{key: n.String(), What: what, Instead: "use an image from " + strings.Join(values, ", ")})
	}
	return out
}

func readTag(v string) (string, error) {
	if _, err := path.Match(v, ""); err != nil || v == "" || strings.ContainsAny(v, ":/@ ") {
		return "", fmt.Errorf("%q is not a tag", v)
	}
	return v, nil
}

func floatingTags(_ Set, spec *api.ServiceSpec, values []string) []Finding {
	var out []Finding
	for _, n := range named(spec) {
		t, tagged := n.(reference.Tagged)
		if !tagged || !slices.ContainsFunc(values, func(v string) bool { ok, _ := path.Match(v, t.Tag()); return ok }) {
			continue
		}
		if d, pinned := n.(reference.Digested); pinned {
			_, written, _ := strings.Cut(spec.GetAnnotations().GetLabels()[stackImage], "@")
			if written == d.Digest().String() { // pinned by the Compose file, not by a client
				continue
			}
		}
		out = append(out, Finding{
			key: n.String(), What: "image " + shown(n),
			Instead: fmt.Sprintf("write a tag that names a version, like %s:1.29", reference.FamiliarName(n)),
		})
	}
	return out
}
