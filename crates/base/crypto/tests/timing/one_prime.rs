//! Does the time to recompute an RSA key from its first prime depend on the primes?
//!
//! This file is compiled as a module of `src/rsa/one_prime.rs`, so that it can measure that
//! module's private functions. Through the public API, the library's checks of the finished key
//! would add their noise to every measurement.
//!
//! The arithmetic takes the same steps whether or not a factor is prime, so the factors here are
//! odd numbers of 1,024 bits. That allows extreme values, which generated keys never have.

use std::hint::black_box;
use std::time::Duration;

use super::{
    Number, exact_quotient, follow, greatest_common_divisor, inverse_of_exponent, product, read,
    shifted_down, write,
};
use crate::{Secret, random};

#[path = "control.rs"]
mod control;
#[path = "welch.rs"]
mod welch;

use control::{expect_no_leak, sample_that_finds};
use welch::{Verdict, compare};

const FACTOR_BYTES: usize = 128;
/// So many inputs in each class that no cache or branch predictor remembers one.
const PER_CLASS: usize = 512;
/// The first sample sizes: of the whole recomputation, and of the arithmetic on words alone.
const WHOLE: usize = 4_000;
const WORDS: usize = 64_000;

/// A kind of secret. Each kind is compared with `Random`.
#[derive(Clone, Copy, Debug)]
enum Class {
    /// Random factors with gcd(p − 1, q − 1) = 2, the most common value.
    Random,
    /// The same factors in every measurement.
    Fixed,
    /// The gcd has an odd part, so the division by it is not a division by 1.
    OddDivisor,
    /// The gcd is a multiple of 8, so the shift is longer.
    EvenDivisor,
    /// One word of each factor is zero.
    OneZeroWord,
    /// All words but the outer two are zero, so few additions carry.
    Zeros,
    /// All words but the outer two have every bit set, so most additions carry.
    Ones,
}

const CLASSES: [Class; 6] = [
    Class::Fixed,
    Class::OddDivisor,
    Class::EvenDivisor,
    Class::OneZeroWord,
    Class::Zeros,
    Class::Ones,
];

impl Class {
    /// Generates an odd factor that begins with the bits of `top`.
    fn factor(self, top: u8) -> Number {
        let mut bytes = [0; FACTOR_BYTES];
        random::fill(&mut bytes);

        match self {
            Self::OneZeroWord => bytes[64..72].fill(0),
            Self::Zeros => bytes[8..FACTOR_BYTES - 8].fill(0),
            Self::Ones => bytes[8..FACTOR_BYTES - 8].fill(0xff),
            Self::EvenDivisor => bytes[FACTOR_BYTES - 1] &= !7,
            Self::Random | Self::Fixed | Self::OddDivisor => {}
        }

        bytes[0] = bytes[0] >> 3 | top;
        bytes[FACTOR_BYTES - 1] |= 1;
        read(&bytes)
    }

    fn admits(self, divisor: u64) -> bool {
        match self {
            Self::OddDivisor => !divisor.is_power_of_two(),
            Self::EvenDivisor => divisor.is_power_of_two(),
            _ => divisor == 2,
        }
    }
}

/// A key, in the forms that the measured functions take.
#[derive(Clone)]
struct Input {
    modulus: Vec<u8>,
    prime: Vec<u8>,
    p_less_one: Number,
    q_less_one: Number,
    divisor: u64,
}

fn less_one(odd: &Number) -> Number {
    let mut even = odd.clone();
    even[0] -= 1;
    even
}

fn input(class: Class) -> Input {
    loop {
        // As in a generated key, p is the larger factor and the modulus has all its bits.
        let p = class.factor(0b1110_0000);
        let q = class.factor(0b1100_0000);

        let divisor = greatest_common_divisor(&less_one(&p), &less_one(&q)).unwrap();
        if class.admits(divisor) {
            return Input {
                modulus: write(&product(&p, &q)).expose().to_vec(),
                prime: write(&p).expose().to_vec(),
                p_less_one: less_one(&p),
                q_less_one: less_one(&q),
                divisor,
            };
        }
    }
}

fn inputs(class: Class) -> Vec<Input> {
    match class {
        Class::Fixed => vec![input(class); PER_CLASS],
        _ => (0..PER_CLASS).map(|_| input(class)).collect(),
    }
}

fn measure<T>(class: Class, measurements: usize, operation: impl Fn(&Input) -> T) -> Verdict {
    let inputs = [Class::Random, class].map(inputs);

    // The classes alternate in memory, so that a cache cannot favor one of them.
    let pairs: Vec<_> =
        (0..PER_CLASS).map(|index| inputs.each_ref().map(|class| class[index].clone())).collect();
    let prepare = |class: bool, round: usize| pairs[round % PER_CLASS][usize::from(class)].clone();

    compare((measurements, Duration::ZERO), prepare, |input| (operation(&input), input))
}

fn recompute(input: &Input) -> Secret {
    follow(&input.modulus, &input.prime).unwrap().private_exponent
}

/// Runs each function that Casemate implements itself, without the calls into the library.
fn word_arithmetic(input: &Input) -> [Number; 3] {
    let q = exact_quotient(&read(&input.modulus), &read(&input.prime));

    let twos = input.divisor.trailing_zeros();
    let part = exact_quotient(&shifted_down(&input.q_less_one, twos), &[input.divisor >> twos]);
    let order = product(&input.p_less_one, &part);

    [q, inverse_of_exponent(&order), inverse_of_exponent(&input.p_less_one)]
}

/// The control divides once more unless the divisor is 1, like code that skips a needless division.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn recomputing_a_key_takes_the_same_time_for_all_primes() {
    let control = |input: &Input| {
        let odd_part = input.divisor >> input.divisor.trailing_zeros();
        if odd_part != 1 {
            black_box(exact_quotient(&read(&input.modulus), &[odd_part]));
        }
        recompute(input)
    };
    let measurements = sample_that_finds(Class::OddDivisor, WHOLE, |measurements| {
        measure(Class::OddDivisor, measurements, control)
    });

    for class in CLASSES {
        expect_no_leak(class, measurements, measure(class, measurements, recompute));
    }
}

/// The control also multiplies row by row and skips a zero word, which saves one row of sixteen.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn word_arithmetic_takes_the_same_time_for_all_primes() {
    let control = |input: &Input| {
        for word in input.p_less_one.iter().filter(|word| **word != 0) {
            black_box(product(&[*word], &input.q_less_one));
        }
        word_arithmetic(input)
    };
    let measurements = sample_that_finds(Class::OneZeroWord, WORDS, |measurements| {
        measure(Class::OneZeroWord, measurements, control)
    });

    for class in CLASSES {
        expect_no_leak(class, measurements, measure(class, measurements, word_arithmetic));
    }
}
