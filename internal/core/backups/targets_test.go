package backups_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
)

// The result is that of: printf %s volumes/shop_db.1 | openssl dgst -sha256 -hmac AGE-SECRET-KEY-1EXAMPLE
// If it changes, no existing backup can be opened.
func TestPassword(t *testing.T) {
	const want = "4b7b7b0c93c7fa9b1efeb0138fa5e7d104f491039126e5e49589071014996b2e"
	if got := backups.Password("AGE-SECRET-KEY-1EXAMPLE", backups.PathOf(&skepv1.Slot{Service: "Shop_db", Slot: 1})); got != want {
		t.Errorf("password %s, want %s", got, want)
	}
}

func TestParseLocation(t *testing.T) {
	for text, want := range map[string]string{
		"/mnt//backups/": "/mnt/backups", "s3:s3.example/bucket/": "s3:https://s3.example/bucket",
		"s3:http://s3.example:9000/bucket/a": "s3:http://s3.example:9000/bucket/a",
		"":                                   "", "/": "", "/mnt/..": "", "backups": "", "sftp:s3.example:/x": "", "rclone:x:y": "", "/a\nb": "",
		"s3:https://s3.example": "", "s3:ftp://s3.example/b": "", "s3:https://s3.example/b?x=1": "", "s3:https://id:hidden@s3.example/b": "",
		"s3:https://id:hidden/x@s3.example/b": "", "s3:https://id:12/hidden@s3.example/b": "",
	} {
		if got, err := backups.ParseLocation(text); got != want || (err == nil) != (want != "") || err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestParseCredentials(t *testing.T) {
	const both = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hidden\n"
	want := strings.Fields(both)
	for _, text := range []string{
		both, "# keys\r\nexport AWS_ACCESS_KEY_ID='id'\r\nexport AWS_SECRET_ACCESS_KEY=\"hidden\"",
		"[default]\naws_access_key_id = id\naws_secret_access_key = hidden\n",
	} {
		if got, err := backups.ParseCredentials(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"hidden": "line 1 is not", both + "RESTIC_PASSWORD_COMMAND=hidden": "line 3 is not", both + both: "line 3 sets AWS_ACCESS_KEY_ID",
		"AWS_ACCESS_KEY_ID=hidden\nAWS_SECRET_ACCESS_KEY=": "it needs the lines",
	} {
		_, err := backups.ParseCredentials(text)
		if wantError(t, err, want); err != nil && strings.Contains(err.Error(), "hidden") {
			t.Errorf("the error quotes the secret: %v", err)
		}
	}
}

func FuzzParseLocation(f *testing.F) {
	f.Add("/mnt/backups/")
	f.Add("s3:s3.example/bucket/prefix")
	f.Fuzz(func(t *testing.T, text string) {
		normal, err := backups.ParseLocation(text)
		if err != nil || len(text) > 900 { // the scheme may make it too long
			return
		}
		if again, err := backups.ParseLocation(normal); err != nil || again != normal {
			t.Errorf("%q became %q, and then %q, %v", text, normal, again, err)
		}
	})
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("[default]\naws_access_key_id = 'a'\nexport AWS_SECRET_ACCESS_KEY=b\nregion=c")
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := backups.ParseCredentials(text)
		for _, variable := range list {
			if !strings.HasPrefix(variable, "AWS_") || strings.ContainsAny(variable, "\x00\n") {
				t.Errorf("accepted %q", variable)
			}
		}
	})
}
