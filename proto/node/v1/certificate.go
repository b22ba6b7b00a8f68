package nodev1

import (
	"fmt"
	"time"
)

// renewedBefore is how long before its expiry a certificate should be renewed. A short-lived certificate should instead be renewed
// when a quarter of its lifetime is left.
const renewedBefore = 30 * 24 * time.Hour

// RenewBy returns the time by which the certificate should have been renewed, in Unix nanoseconds.
func (c *CertificateReport) RenewBy() int64 {
	return c.GetNotAfter() - min(int64(renewedBefore), (c.GetNotAfter()-c.GetNotBefore())/4)
}

// Name describes the certificate for use in messages.
func (c *CertificateReport) Name() string {
	if c.GetAuthority() != "" {
		return fmt.Sprintf("the certificate authority %q in %s", c.GetAuthority(), c.GetFile())
	}
	return "the certificate in " + c.GetFile()
}
