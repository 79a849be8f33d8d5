//go:build !purego

#include "go_asm.h"
#include "textflag.h"

// The method is that of simdjson (Langdale and Lemire, "Parsing Gigabytes of JSON per Second").
// Each class of bytes in a block becomes a mask with one bit for each byte.

// SPLAT fills y with the byte c. x is the lower half of y.
#define SPLAT(c, x, y) \
	MOVL         $c, AX; \
	VMOVD        AX, x;  \
	VPBROADCASTB x, y

// MASK sets r to the mask of the bytes in Y0 and Y1 that equal those of y. It overwrites AX.
#define MASK(y, r) \
	VPCMPEQB  y, Y0, Y2; \
	VPCMPEQB  y, Y1, Y3; \
	VPMOVMSKB Y2, r;     \
	VPMOVMSKB Y3, AX;    \
	SHLQ      $32, AX;   \
	ORQ       AX, r

// func skipBlocksAVX2(k *skipper, in []byte) int
//
// The state at the start of a block is in R8 (nest), R9 (all ones if inString) and R10 (escaped).
// SI points to the block, and DI to the end of the last whole block.
TEXT ·skipBlocksAVX2(SB), NOSPLIT, $0-40
	MOVQ    k+0(FP), AX
	MOVQ    skipper_nest(AX), R8
	MOVQ    skipper_maxNest(AX), R11
	MOVBQZX skipper_inString(AX), R9
	NEGQ    R9
	MOVBQZX skipper_escaped(AX), R10
	MOVQ    in_base+8(FP), SI
	MOVQ    in_len+16(FP), DI
	ANDQ    $-64, DI
	ADDQ    SI, DI
	MOVQ    $0xAAAAAAAAAAAAAAAA, R12

	SPLAT(0x22, X8, Y8)   // "
	SPLAT(0x5C, X9, Y9)   // backslash
	SPLAT(0x20, X10, Y10) // the bit that turns [ and ] into { and }
	SPLAT(0x7B, X11, Y11) // {
	SPLAT(0x7D, X12, Y12) // }
	VPCMPEQB X13, X13, X13

block:
	CMPQ    SI, DI
	JAE     done
	VMOVDQU (SI), Y0
	VMOVDQU 32(SI), Y1

	// CX = the bytes that no backslash hides, and R13 = escaped after the block. The borrow of the
	// subtraction runs through each series of backslashes, and marks every second one.
	MASK(Y9, R13)
	MOVQ R10, AX
	NOTQ AX
	ANDQ R13, AX
	LEAQ (AX)(AX*1), CX
	ORQ  R12, CX
	SUBQ AX, CX
	XORQ R12, CX
	MOVQ R13, AX
	ORQ  R10, AX
	ANDQ CX, R13
	SHRQ $63, R13
	XORQ AX, CX
	NOTQ CX

	// BX = the quotes. Most blocks lie within one string.
	MASK(Y8, BX)
	ANDQ  CX, BX
	JNZ   structure
	TESTQ R9, R9
	JZ    structure
	MOVQ  R13, R10
	ADDQ  $64, SI
	JMP   block

structure:
	// If the value is a string, a quote ends it.
	TESTQ R8, R8
	JZ    done

	// BX = the bytes in strings. A carry-less product with all ones is a running XOR.
	VMOVQ      BX, X2
	VPCLMULQDQ $0, X13, X2, X2
	VMOVQ      X2, BX
	XORQ       R9, BX

	// DX = the opening brackets, and CX = all brackets outside strings.
	MOVQ BX, AX
	NOTQ AX
	ANDQ AX, CX
	VPOR Y10, Y0, Y0
	VPOR Y10, Y1, Y1
	MASK(Y11, DX)
	MASK(Y12, R14)
	ORQ  DX, R14
	MOVQ R8, AX
	ANDQ R14, CX
	JZ   counted

bracket:
	// Add 1 to AX for an opening bracket, and subtract 1 for a closing one.
	BSFQ CX, R14
	BTQ  R14, DX
	SBBQ R14, R14
	SUBQ R14, AX
	SUBQ R14, AX
	DECQ AX
	JZ   done
	CMPQ AX, R11
	JGT  done
	LEAQ -1(CX), R14
	ANDQ R14, CX
	JNZ  bracket

counted:
	MOVQ AX, R8
	SARQ $63, BX
	MOVQ BX, R9
	MOVQ R13, R10
	ADDQ $64, SI
	JMP  block

done:
	VZEROUPPER
	MOVQ k+0(FP), AX
	MOVQ R8, skipper_nest(AX)
	NEGQ R9
	MOVB R9, skipper_inString(AX)
	MOVB R10, skipper_escaped(AX)
	SUBQ in_base+8(FP), SI
	MOVQ SI, ret+32(FP)
	RET
