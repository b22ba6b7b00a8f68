package nodev1

import (
	"fmt"
	"time"
)

// renewedBefore is how long before its end a certificate should be replaced, unless it
// lives so shortly that a quarter of its life is less.
const renewedBefore = 30 * 24 * time.Hour

// RenewBy is the moment at which a certificate that is renewed in time has been, in Unix
// nanoseconds.
func (c *CertificateReport) RenewBy() int64 {
	return c.GetNotAfter() - min(int64(renewedBefore), (c.GetNotAfter()-c.GetNotBefore())/4)
}

// Name says which certificate is meant, for messages.
func (c *CertificateReport) Name() string {
	if c.GetAuthority() != "" {
		return fmt.Sprintf("the authority %q in %s", c.GetAuthority(), c.GetFile())
	}
	return "the certificate in " + c.GetFile()
}
