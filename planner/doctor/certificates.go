package doctor

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// shortlyAfter is the remaining lifetime below which a certificate is reported even if its renewal is not due yet. Such a
// certificate may be a short-lived test certificate that nothing renews.
const shortlyAfter = 7 * 24 * time.Hour

// certificates reports expired and expiring certificates. It uses the cluster's time, because a node's own clock may be wrong.
func (d *diagnosis) certificates() {
	ended, due, young := alike{}, alike{}, alike{}
	for _, n := range d.live() {
		for _, c := range n.Report.GetCertificates() {
			left := time.Duration(c.GetNotAfter() - int64(d.picture.Now))
			switch text := ends(c, left); {
			case left <= 0:
				ended.add(n.ID, text)
			case int64(d.picture.Now) >= c.RenewBy():
				due.add(n.ID, text)
			case left < shortlyAfter:
				young.add(n.ID, text)
			}
		}
	}
	const consequence = "existing connections keep working, but new ones fail after the expiry: restarted nodes and clients cannot connect"
	d.findAlike(ended, critical, findingcode.CertificateEnded, consequence, "renew the certificate: the file is reloaded automatically")
	d.findAlike(due, warning, findingcode.CertificateEnds, consequence, "renew the certificate: the file is reloaded automatically")
	d.findAlike(young, info, findingcode.CertificateEnds, consequence, "nothing, if the certificate will be renewed in time")
}

func ends(c *nodev1.CertificateReport, left time.Duration) string {
	word := "expires"
	if left <= 0 {
		word = "expired"
	}
	return fmt.Sprintf("%s %s at %s", c.Name(), word, time.Unix(0, c.GetNotAfter()).UTC().Format("2006-01-02 15:04 MST"))
}

// clientFinding reports a client's certificate that a router refuses, or that expires soon.
func clientFinding(c *nodev1.ClientCertificate) *nodev1.Finding {
	subject := fmt.Sprintf("client %q", c.GetSubject())
	if c.GetRefusal() != "" {
		return &nodev1.Finding{
			Severity: critical, Code: findingcode.ClientRefused, Subject: subject, Cause: "its certificate is refused: " + c.GetRefusal(),
			Consequence: "all calls of this client fail", Command: "give the client a new certificate; the routers' logs have its address",
		}
	}
	return &nodev1.Finding{
		Severity: warning, Code: findingcode.ClientCertificateEnds, Subject: subject,
		Cause:       "it is connected with a certificate that is valid until " + time.Unix(0, c.GetNotAfter()).UTC().Format("2006-01-02 15:04 MST"),
		Consequence: "after that time, all its calls fail once it has to reconnect",
		Command:     "give the client a new certificate, and restart it",
	}
}
