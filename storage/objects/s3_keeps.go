package objects

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

func (s *S3) keeps(ctx context.Context, prefix string) []Keeping {
	versions := Keeping{By: "versions", Remedy: "they stay, and are billed, unless a lifecycle rule removes them: " +
		"set one with NoncurrentVersionExpiration and ExpiredObjectDeleteMarker"}
	// A bucket whose versioning is suspended keeps the versions from before.
	versioning, err := s.core.GetBucketVersioning(ctx, s.bucket)
	if err != nil || versioning.Status == "" {
		return versions.If(false, settingError(err, "s3:GetBucketVersioning"))
	}
	if days := s.versionDays(ctx, prefix); days > 0 {
		versions.Remedy = fmt.Sprintf("a lifecycle rule removes them after %d days; to change that, set NoncurrentDays", days)
	}
	lock := Keeping{By: "Object Lock", Remedy: "no rule can remove a locked version: shorten the default retention, and lift legal holds"}
	enabled, _, _, _, err := s.core.GetObjectLockConfig(ctx, s.bucket)
	return append([]Keeping{versions}, lock.If(enabled == "Enabled", settingError(err, "s3:GetBucketObjectLockConfiguration"))...)
}

// versionDays returns the days after which a lifecycle rule removes all old versions below a prefix, or 0 if none is known.
func (s *S3) versionDays(ctx context.Context, prefix string) int {
	rules, err := s.core.GetBucketLifecycle(ctx, s.bucket)
	if err != nil {
		return 0
	}
	for _, rule := range rules.Rules {
		filter, expiry := rule.RuleFilter, rule.NoncurrentVersionExpiration
		covers := strings.HasPrefix(prefix, rule.Prefix+filter.Prefix)
		filter.Prefix = ""
		if rule.Status == "Enabled" && covers && filter.IsNull() && expiry.NewerNoncurrentVersions == 0 && expiry.NoncurrentDays > 0 {
			return int(expiry.NoncurrentDays)
		}
	}
	return 0
}

// settingError returns nil if an error only means that the bucket, or the store, does not have a setting.
func settingError(err error, permission string) error {
	switch said := minio.ToErrorResponse(err); {
	case said.StatusCode == http.StatusNotImplemented, said.Code == "ObjectLockConfigurationNotFoundError":
		return nil
	case said.StatusCode == http.StatusForbidden:
		return fmt.Errorf("%s; asking needs the permission %s", said.Code, permission)
	}
	return err
}
