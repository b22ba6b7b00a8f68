package client

import (
	"flag"
	"testing"
)

// A command line that is suggested works as the one before it did.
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
	if got, want := s.Given(), ` -tls-ca my\ ca.pem -token-file t`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
