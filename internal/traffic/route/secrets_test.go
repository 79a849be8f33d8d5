package route

import (
	"regexp"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestAllSourcesOfAKeyShareTheSecretWords(t *testing.T) {
	for want, names := range map[bool]string{
		true:  "key accessKey X-Functions-Key Cf-Access-Jwt-Assertion client_credential X-Amz-Signature sig hmac pass sid authToken X-OTP totp",
		false: "X-Org tenant keyword design assignee passenger credit inside footprint country_code ticket_id",
	} {
		for name := range strings.FieldsSeq(names) {
			for _, source := range []string{"header:", "query:", "json:", "mqtt:user_property:"} {
				key, err := ParseKey(source+name, Scope{})
				if err != nil {
					t.Fatal(err)
				}
				if got := IsSecretKey(&core.Route{Keys: []core.KeyProgram{key}}, "v"); got != want {
					t.Errorf("IsSecretKey for %s%s = %t, want %t", source, name, got, want)
				}
			}
		}
	}
}

func TestLongDeviceLoginsAreSecretUnlessAnExpressionSelectsAPart(t *testing.T) {
	for text, want := range map[string]bool{"mqtt:username": true, `bytes_until:\n`: true, "mqtt:client_id": false} {
		key, err := ParseKey(text, Scope{})
		if err != nil {
			t.Fatal(err)
		}
		rt := &core.Route{Keys: []core.KeyProgram{key}}
		const token = "A1b2C3d4E5f6G7h8I9j0"
		if IsSecretKey(rt, "site-1") {
			t.Errorf("IsSecretKey for %s = true for a short name, want false", text)
		}
		whole := IsSecretKey(rt, token)
		rt.Keys[0].Regexp = regexp.MustCompile(`^(\w+)/`)
		if part := IsSecretKey(rt, token); whole != want || part {
			t.Errorf("IsSecretKey for %s = %t, and for a part of it %t; want %t and false", text, whole, part, want)
		}
	}
}

func TestParametersOfLoginsAreSecret(t *testing.T) {
	for name := range strings.FieldsSeq("code Code ticket otp SAMLResponse") {
		key, err := ParseKey("query:"+name, Scope{})
		if err != nil {
			t.Fatal(err)
		}
		asKey := IsSecretKey(&core.Route{Keys: []core.KeyProgram{key}}, "v")
		if inTarget := IsSecretParam(nil, name); !inTarget || !asKey {
			t.Errorf("%s is secret in a target: %t, and as a key: %t; want both", name, inTarget, asKey)
		}
	}
}
