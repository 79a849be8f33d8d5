package jwt

import (
	"crypto/x509"
	"strconv"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"github.com/golang-jwt/jwt/v5"
)

func newKeys(t testing.TB, material ...any) *Keys {
	t.Helper()
	var keys []VerifyKey
	for _, m := range material {
		keys = append(keys, VerifyKey{Material: m})
	}
	ks, err := NewKeys(keys)
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

// remember verifies a token, and fails the test unless the cache then has it.
func remember(t *testing.T, ks *Keys, token string) {
	t.Helper()
	valid := ks.Verify(token, now)
	if _, known := ks.cache.find(ks, token); !valid || !known {
		t.Fatalf("a good token is valid: %t, and remembered: %t; want both", valid, known)
	}
}

func TestRememberedTokenIsValidOnlyWithinItsTimes(t *testing.T) {
	is := newIssuer(t)
	ks := new(Cache).Attach(newKeys(t, is.public("RS256")))
	token := sign(t, "RS256", is.rsa, nil, jwt.MapClaims{"nbf": now, "exp": now + 100})
	remember(t, ks, token)
	for offset, want := range map[int64]bool{-leeway - 1: false, -leeway: true, 100 + leeway - 1: true, 100 + leeway: false} {
		if got := ks.Verify(token, now+offset); got != want {
			t.Errorf("Verify after %d s = %t, want %t", offset, got, want)
		}
	}
}

func TestRememberedTokenIsValidOnlyForTheKeysThatVerifiedIt(t *testing.T) {
	is := newIssuer(t)
	var cache Cache
	ks := cache.Attach(newKeys(t, is.public("ES256"), is.hmac))
	token := sign(t, "ES256", is.private("ES256"), nil, jwt.MapClaims{"sub": "a"})
	remember(t, ks, token)
	der, err := x509.MarshalPKIXPublicKey(is.public("ES256"))
	if err != nil {
		t.Fatal(err)
	}
	for name, other := range map[string]*Keys{
		"without its key":          newKeys(t, is.hmac),
		"with another key":         newKeys(t, newIssuer(t).public("ES256"), is.hmac),
		"with its key as a secret": newKeys(t, der, is.hmac),
	} {
		if cache.Attach(other).Verify(token, now) {
			t.Errorf("keys %s accept the token", name)
		}
	}
	if _, known := cache.find(cache.Attach(newKeys(t, is.public("ES256"), is.hmac)), token); !known {
		t.Error("another route with the same keys does not find the token")
	}
}

func TestNoChangedTokenMatchesARememberedOne(t *testing.T) {
	is := newIssuer(t)
	ks := new(Cache).Attach(newKeys(t, is.hmac))
	token := sign(t, "HS256", is.hmac, nil, jwt.MapClaims{"sub": "a", "groups": strings.Repeat("g", 2000)})
	remember(t, ks, token)
	for i := range len(token) {
		changed := []byte(token)
		changed[i] ^= 2
		for _, forged := range []string{string(changed), token[:i], token[:i] + token[i+1:], token[:i] + "A" + token[i:]} {
			if ks.Verify(forged, now) {
				t.Fatalf("a token that was changed at byte %d is valid", i)
			}
		}
	}
	if n := ks.cache.len(); n != 1 {
		t.Errorf("the cache has %d entries after forged tokens, want 1", n)
	}
}

func TestRememberedTokenNeedsNoAllocation(t *testing.T) {
	is := newIssuer(t)
	ks := new(Cache).Attach(newKeys(t, is.public("ES256")))
	token := sign(t, "ES256", is.private("ES256"), nil, jwt.MapClaims{"groups": strings.Repeat("g", 2000)})
	remember(t, ks, token)
	if n := testing.AllocsPerRun(100, func() { ks.Verify(token, now) }); n != 0 {
		t.Errorf("Verify of a remembered token makes %v allocations, want 0", n)
	}
}

func TestCacheKeepsMostTokensUntilItIsFull(t *testing.T) {
	if size := unsafe.Sizeof(cachedToken{}); size > 64 {
		t.Errorf("an entry has %d bytes, want at most 64", size)
	}
	secret := []byte("0123456789abcdef0123456789abcdef")
	ks := new(Cache).Attach(newKeys(t, secret))
	verify := func(from, to int) {
		for i := from; i < to; i++ {
			if !ks.Verify(sign(t, "HS256", secret, nil, jwt.MapClaims{"sub": strconv.Itoa(i)}), now) {
				t.Errorf("token %d is not valid", i)
			}
		}
	}
	const users = 20_000
	var loops sync.WaitGroup
	loops.Go(func() { verify(0, users/2) })
	loops.Go(func() { verify(users/2, users) })
	loops.Wait()
	if n := ks.cache.len(); n < users*0.98 {
		t.Errorf("the cache has %d of %d tokens, want 98 %%", n, users)
	}
	verify(users, 2*maxCached)
	if n := ks.cache.len(); n < maxCached*9/10 || n > maxCached {
		t.Errorf("the cache has %d of %d tokens, want nearly %d", n, 2*maxCached, maxCached)
	}
}

func (c *Cache) len() (n int) {
	buckets := c.buckets.Load()
	for i := range buckets {
		for j := range bucketSize {
			if buckets[i][j].Load() != nil {
				n++
			}
		}
	}
	return n
}
