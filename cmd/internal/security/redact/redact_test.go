package redact

import (
	"strings"
	"testing"
)

func TestValue(t *testing.T) {
	for text, want := range map[string]string{
		"--storage.s3.secret-access-key=hush":        "--storage.s3.secret-access-key=*",
		"-storage.swift.password hush hush":          "-storage.swift.password *",
		"storage.cos.secret_key:hush":                "storage.cos.secret_key:*",
		"AccountName=a;AccountKey=hush==":            "AccountName=a;AccountKey=*",
		`{"type": "a", "private_key": "hush"}`:       `{"type": "a", "private_key": *`,
		"-----BEGIN EC PRIVATE KEY-----\nhush\n":     "-----BEGIN EC PRIVATE KEY-----*",
		"azure://b?spr=https,http&sig=hush":          "azure://b?*,http&sig=*",
		"host:1?X-Amz-Signature=hush&a=1":            "host:1?X-Amz-Signature=*&a=1",
		"https://u:hu/sh@a,https://b/?sig=hush,c":    "https://*@a,https://b/?*,c",
		"-storage.s3.endpoint=key:hush@store:9000":   "-storage.s3.endpoint=*@store:9000",
		"https://u:hu,sh@a":                          "https://*@a",
		"key:hu/sh@store:9000":                       "*@store:9000",
		"secrets:9097,/etc/secrets/password,ops@box": "secrets:9097,/etc/secrets/password,ops@box",
	} {
		if got := strings.ReplaceAll(Value(text), Hidden, "*"); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestArgs(t *testing.T) {
	args := strings.Fields("skerry serve -storage.swift.password -hush -groups 1 --storage.cos.secret-key=hush -storage.azure.account-key= -zone a")
	want := "skerry serve -storage.swift.password * -groups 1 --storage.cos.secret-key=* -storage.azure.account-key= -zone a"
	if got := strings.ReplaceAll(strings.Join(Args(args), " "), Hidden, "*"); got != want {
		t.Errorf("got %q", got)
	}
}

func TestShortSecretLeavesNamesAlone(t *testing.T) {
	got := Message(`storage.s3.secret-access-key: unexpected argument "secret"`, []string{"-storage.s3.secret-access-key=", "secret"})
	if want := `storage.s3.secret-access-key: unexpected argument "********"`; got != want {
		t.Errorf("got %q", got)
	}
}
