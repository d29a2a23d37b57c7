package compose

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/warning"
)

func TestExposedSecretVariable(t *testing.T) {
	const stored = "PW=pa<ss>\"word1 PIN=4711 ROLE=postgres INURL=in-url-1 LICENSE=license-1"
	for setting, want := range map[string]string{
		"command: [--requirepass, '${PW}']":           "",
		"healthcheck: {test: [CMD, ping, '-p${PW}']}": "",
		"pre_stop: [{command: 'flush ${INURL}'}]":     "",
		"labels: {note: '${PW}'}":                     "a label of service shop_db has the value of the secret variable PASSWORD",
		"labels: {note: '${PIN}'}":                    "the secret variable PIN",
		"labels: {note: '${INURL}'}":                  "the secret variable INURL",
		"labels: {note: '${LICENSE}'}":                "the secret variable LICENSE",
		"working_dir: '/${PW}'":                       "a setting of service shop_db",
		"build: {context: ., args: {A: '${PW}'}}":     "pass it with build.secrets",
		"configs: [settings]":                         "",
		"labels: {user: postgres}":                    "",
	} {
		text := "name: shop\nservices:\n  db:\n    image: postgres\n    " + setting + `
    environment: {PASSWORD: '${PW}', PIN: '${PIN}', WEAK: '${ROLE}', URL: 'db://:${INURL}@db'}
    secrets: [license]
    deploy: {labels: {skep.secret.env: 'PASSWORD,PIN,WEAK,URL'}}
secrets: {license: {environment: LICENSE}}
`
		if strings.HasPrefix(setting, "configs") {
			text += "configs: {settings: {content: 'password=${PW}'}}\n"
		}
		s, err := loadStored(t, Options{Build: true}, Stored{Values: values(stored)}, "compose.yaml", text, "Dockerfile", "FROM scratch")
		if err != nil {
			t.Fatal(err)
		}
		found := s.Services[0].Warnings
		if got := warning.Lines(found); (len(found) == 1) != (want != "") || len(found) > 1 || !strings.Contains(got, want) ||
			strings.Contains(got, "word1") {
			t.Errorf("%s: got %q, want %q", setting, got, want)
		}
	}
}
