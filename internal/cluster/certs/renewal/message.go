package renewal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/json"
	"errors"
)

// Message is a request from one balancer to another, or the response. The receiver takes over
// whatever is newer than its own.
type Message struct {
	Want      map[string]Version `json:"want,omitempty"`    // asks for the records that are newer than these
	Records   [][]byte           `json:"records,omitempty"` // encoded
	Account   *Account           `json:"account,omitempty"`
	Challenge *Challenge         `json:"challenge,omitempty"` // asks the receiver to answer it
}

// MaxWant limits the names in one request, so that the response fits into a gossip message.
const MaxWant = 500

// Account is an account at an authority. All balancers use the same one, because only the account
// that ordered a certificate can replace it.
type Account struct {
	Directory string `json:"directory"`
	URL       string `json:"url"`
	Key       []byte `json:"key"` // PKCS #8
	// Generation counts the accounts before this one that have stopped working.
	Generation int `json:"generation,omitempty"`
}

// Replaces reports whether a is preferred to b, which may be nil. If a partition has produced two
// accounts, all balancers settle on the same one.
func (a *Account) Replaces(b *Account) bool {
	return b == nil || a.Generation > b.Generation || (a.Generation == b.Generation && a.URL < b.URL)
}

// Challenge is a pending validation of a name.
type Challenge struct {
	Type     string `json:"type"`
	Name     string `json:"name"`
	Token    string `json:"token"`
	Response string `json:"response"` // the key authorization (RFC 8555, 8.1)
}

// Sealer encrypts and authenticates messages with a secret that only balancers have. The gossip key
// is not enough: agents have it too, and any member can claim to be a balancer.
type Sealer struct{ aead cipher.AEAD }

// ErrOtherKey is returned for a message that was not sealed with the same secret.
var ErrOtherKey = errors.New("the balancers do not have the same balancer_key")

// Nonce must be random for each message.
type Nonce [12]byte

// NewSealer returns the Sealer for a secret and the name of a cluster.
func NewSealer(secret []byte, cluster string) (*Sealer, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, "roost certificates 1 "+cluster, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCM(block)
	return &Sealer{aead}, err
}

// Seal encrypts a message. For a response, request is the sealed request; it is nil otherwise. An
// old response can then not be passed off as a new one.
func (s *Sealer) Seal(m *Message, nonce Nonce, request []byte) []byte {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // these types always marshal
	}
	return s.aead.Seal(nonce[:], nonce[:], text, nonceOf(request))
}

// Open is the inverse of Seal. s may be nil, for a balancer without a secret.
func (s *Sealer) Open(sealed, request []byte) (*Message, error) {
	nonce := nonceOf(sealed)
	if s == nil || len(nonce) < len(Nonce{}) {
		return nil, ErrOtherKey
	}
	text, err := s.aead.Open(nil, nonce, sealed[len(nonce):], nonceOf(request))
	if err != nil {
		return nil, ErrOtherKey
	}
	m := &Message{}
	return m, json.Unmarshal(text, m)
}

func nonceOf(sealed []byte) []byte { return sealed[:min(len(sealed), len(Nonce{}))] }
