package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// issueTokens signs a token for each connection of a case, and writes them to a file for the load generator. It checks
// that a token's subject selects the node, and that forged and expired tokens are refused.
func (r *runner) issueTokens(ctx context.Context) error {
	tokens := make([]string, r.setup.c.Conns)
	first := make([]string, len(tokens))
	second := make([]string, len(tokens))
	for i := range tokens {
		var err error
		if _, first[i], err = r.tryToken(ctx, userKey(i), time.Hour); err != nil {
			return err
		}
		if tokens[i], second[i], err = r.tryToken(ctx, userKey(i), 24*time.Hour); err != nil {
			return err
		}
	}
	if err := r.target.affine("subject", first, second); err != nil {
		return err
	}
	if _, _, err := r.tryToken(ctx, userKey(0), -time.Hour); err == nil {
		return errors.New("an expired token is accepted")
	}
	forged := tokens[0][:strings.LastIndexByte(tokens[0], '.')] + tokens[1][strings.LastIndexByte(tokens[1], '.'):]
	if _, err := r.sendToken(ctx, forged); err == nil {
		return errors.New("a token with the signature of another is accepted")
	}
	r.sessions = filepath.Join(r.setup.dir, "tokens")
	return writeFiles(map[string]string{r.sessions: strings.Join(tokens, "\n")})
}

// tryToken signs a token, and returns it with the node that it leads to.
func (r *runner) tryToken(ctx context.Context, subject string, validFor time.Duration) (token, node string, err error) {
	token, err = r.setup.issuer.token(subject, time.Now().Add(validFor))
	if err != nil {
		return "", "", fmt.Errorf("sign a token: %w", err)
	}
	node, err = r.sendToken(ctx, token)
	return token, node, err
}

func (r *runner) sendToken(ctx context.Context, token string) (node string, err error) {
	c, err := r.target.dial(ctx, 0)
	if err != nil {
		return "", err
	}
	defer c.conn.Close()
	header, _, err := c.roundTrip(tokenRequest(token))
	if err != nil {
		return "", fmt.Errorf("request with a token: %w", err)
	}
	return header.Get("X-Node"), nil
}
