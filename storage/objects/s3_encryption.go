package objects

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// S3Encryption configures server-side encryption. The zero value uses the bucket's default.
type S3Encryption struct {
	// Type is SSE-S3 or SSE-KMS.
	Type string
	// These fields apply to SSE-KMS. An empty KMSKeyID selects the account's default key. KMSContext is an optional JSON object of
	// strings.
	KMSKeyID, KMSContext string
}

func (e S3Encryption) headers() (encrypt.ServerSide, error) {
	switch {
	case e.Type == "":
		return nil, nil
	case e.Type == "SSE-S3":
		return encrypt.NewSSE(), nil
	case e.Type != "SSE-KMS":
		return nil, fmt.Errorf("the type of encryption is %q: want SSE-S3 or SSE-KMS", e.Type)
	case e.KMSContext == "":
		return encrypt.NewSSEKMS(e.KMSKeyID, nil)
	}
	var pairs map[string]string
	if err := json.Unmarshal([]byte(e.KMSContext), &pairs); err != nil {
		return nil, errors.New(`the KMS encryption context is not a JSON object of strings: want something like {"team": "a"}`)
	}
	return encrypt.NewSSEKMS(e.KMSKeyID, pairs)
}

func (e S3Encryption) permissions() Permissions {
	p := Permissions{List: "s3:ListBucket", Read: "s3:GetObject", Write: "s3:PutObject", Delete: "s3:DeleteObject"}
	if e.Type == "SSE-KMS" {
		p.Read += " and kms:Decrypt"
		p.Write += " and kms:GenerateDataKey"
	}
	return p
}
