package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// Types of values in a GGUF file.
const (
	ggufUint32  uint32 = 4
	ggufInt32   uint32 = 5
	ggufFloat32 uint32 = 6
	ggufBool    uint32 = 7
	ggufString  uint32 = 8
	ggufArray   uint32 = 9
)

// ggufSection is one part of a GGUF file.
type ggufSection struct {
	bytes.Buffer
	entries uint64
}

// put appends strings and values of fixed size.
func (s *ggufSection) put(values ...any) {
	for _, v := range values {
		if text, ok := v.(string); ok {
			s.put(uint64(len(text)), []byte(text))
		} else if err := binary.Write(s, binary.LittleEndian, v); err != nil {
			panic(err)
		}
	}
}

func (s *ggufSection) add(values ...any) {
	s.entries++
	s.put(values...)
}

func (s *ggufSection) align() { s.Write(make([]byte, -s.Len()&31)) }

// tinyVocabulary has a token for each byte, and for each lower-case letter.
type tinyVocabulary struct {
	texts       []any
	types       []int32
	firstLetter int
}

func newTinyVocabulary() (v tinyVocabulary) {
	const normal, unknown, control, rawByte = 1, 2, 3, 6
	add := func(text string, tokenType int32) {
		v.texts = append(v.texts, text)
		v.types = append(v.types, tokenType)
	}
	add("<unk>", unknown)
	add("<s>", control)
	add("</s>", control)
	for b := range 256 {
		add(fmt.Sprintf("<0x%02X>", b), rawByte)
	}
	add("\u2581", normal) // a space
	v.firstLetter = len(v.texts)
	for letter := 'a'; letter <= 'z'; letter++ {
		add(string(letter), normal)
	}
	return v
}

// tinyWidth is the size of the model's embeddings and of its hidden layer.
const tinyWidth = 32

func tinyMetadata(v tinyVocabulary) *ggufSection {
	s := &ggufSection{}
	tokens := uint64(len(v.texts))
	s.add("general.architecture", ggufString, "llama")
	s.add("general.file_type", ggufUint32, uint32(0))
	s.add("llama.context_length", ggufUint32, uint32(32768))
	s.add("llama.block_count", ggufUint32, uint32(1))
	s.add("llama.embedding_length", ggufUint32, uint32(tinyWidth))
	s.add("llama.feed_forward_length", ggufUint32, uint32(tinyWidth))
	s.add("llama.attention.head_count", ggufUint32, uint32(1))
	s.add("llama.attention.head_count_kv", ggufUint32, uint32(1))
	s.add("llama.attention.layer_norm_rms_epsilon", ggufFloat32, float32(1e-5))
	s.add("tokenizer.ggml.model", ggufString, "llama")
	s.add("tokenizer.ggml.tokens", ggufArray, ggufString, tokens)
	s.put(v.texts...)
	s.add("tokenizer.ggml.token_type", ggufArray, ggufInt32, tokens, v.types)
	s.add("tokenizer.ggml.scores", ggufArray, ggufFloat32, tokens, make([]float32, tokens))
	s.add("tokenizer.ggml.add_space_prefix", ggufBool, false)
	s.add("tokenizer.chat_template", ggufString, "{% for m in messages %}{{ m.role }}: {{ m.content }};{% endfor %}assistant: ")
	return s
}

// writeTinyModel writes a llama model with one layer of random weights, and returns its path. The
// model generates only the letters of its name and never stops, so a response identifies its model, and
// max_tokens sets its length.
func writeTinyModel(t testing.TB, name string) string {
	vocabulary := newTinyVocabulary()
	random := rand.New(rand.NewPCG(1, 2))
	var index, data ggufSection
	tensor := func(name string, rows int, weight func(row, column int) float32) {
		const float32Tensor = uint32(0)
		index.add(name+".weight", uint32(2), uint64(tinyWidth), uint64(rows), float32Tensor, uint64(data.Len()))
		for i := range rows * tinyWidth {
			data.put(weight(i/tinyWidth, i%tinyWidth))
		}
		data.align()
	}
	one := func(_, _ int) float32 { return 1 }
	noise := func(_, _ int) float32 { return float32(random.NormFloat64() / 100) }
	tensor("token_embd", len(vocabulary.texts), one)
	for _, name := range []string{"blk.0.attn_norm", "blk.0.ffn_norm", "output_norm"} {
		tensor(name, 1, one)
	}
	for _, name := range []string{"attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"} {
		tensor("blk.0."+name, tinyWidth, noise)
	}
	tensor("output", len(vocabulary.texts), func(token, _ int) float32 {
		if token >= vocabulary.firstLetter && strings.Contains(name, vocabulary.texts[token].(string)) {
			return 1
		}
		return 0
	})

	const version = uint32(3)
	var file ggufSection
	metadata := tinyMetadata(vocabulary)
	file.put([]byte("GGUF"), version, index.entries, metadata.entries, metadata.Bytes(), index.Bytes())
	file.align()
	file.put(data.Bytes())
	return files(t.TempDir()).write(t, "tiny.gguf", file.Bytes())
}
