package client

import (
	"flag"
	"testing"
)

// A suggested command line repeats the security flags of the current one.
func TestGivenSecurity(t *testing.T) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	var s Security
	s.Declare(set)
	if got := s.Given(); got != "" {
		t.Errorf("without flags: %q", got)
	}
	if err := set.Parse([]string{"-tls-ca", "my ca.pem", "-token-file=t"}); err != nil {
		t.Fatal(err)
	}
	if got, want := s.Given(), ` -tls-ca 'my ca.pem' -token-file t`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	s.DeclarePlaintext(set)
	if err := set.Parse([]string{"-plaintext"}); err != nil || s.Given() != " -plaintext" {
		t.Errorf("with -plaintext: %q, %v", s.Given(), err)
	}
}
