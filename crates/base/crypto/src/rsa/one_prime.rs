//! A private key as one prime: the rest follows from that and the modulus. So a key takes a tenth of its PKCS#8, where keys lie by the million.
//!
//! The library has neither a function for this, nor a public division whose time is the same for all numbers. So the little arithmetic is
//! here: no branch and no index depends on a secret, and every division is one that leaves nothing, so that it goes from the lowest word up
//! without a guess (Jebelean, "An algorithm for exact division", 1993).

use zeroize::Zeroizing;

use super::{Components, PUBLIC_EXPONENT, PrivateKey, bytes_of};
use crate::error::check;
use crate::owned::{Owned, bignum};
use crate::{Error, Secret, constant_time_eq, ffi};

/// 2^16 + 1: the one exponent for which this is done. It is a prime, and nearly every key has it.
const EXPONENT: u64 = 65_537;

/// Words of a number, the lowest first.
type Number = Zeroizing<Vec<u64>>;

impl PrivateKey {
    /// Writes the key in few bytes: its first prime if all else follows from that, as in a key that was made here; else PKCS#8.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn to_short(&self) -> Result<Secret, Error> {
        let parts = self.components()?;
        let follows = follow(&parts.modulus, parts.prime_1.expose()).is_ok_and(|again| {
            let pairs = [
                (&again.private_exponent, &parts.private_exponent),
                (&again.prime_2, &parts.prime_2),
                (&again.exponent_1, &parts.exponent_1),
                (&again.exponent_2, &parts.exponent_2),
                (&again.coefficient, &parts.coefficient),
            ];
            let same = pairs.iter().all(|(a, b)| constant_time_eq(a.expose(), b.expose()));
            same && parts.public_exponent == PUBLIC_EXPONENT
        });
        if follows { Ok(parts.prime_1) } else { self.to_pkcs8() }
    }

    /// Reads what [`PrivateKey::to_short`] wrote. PKCS#8 holds the modulus and is longer than it; a prime is shorter.
    ///
    /// # Errors
    /// As [`PrivateKey::from_components`].
    pub fn from_short(modulus: &[u8], short: &[u8]) -> Result<Self, Error> {
        if short.len() > modulus.len() {
            return Self::from_pkcs8(short);
        }
        Self::from_components(&follow(modulus, short)?)
    }
}

/// Computes all numbers of a key from its modulus and first prime. For what is no prime of this modulus it gives numbers that do not fit.
fn follow(modulus: &[u8], prime: &[u8]) -> Result<Components, Error> {
    let p = read(prime);
    if p.first().is_none_or(|lowest| lowest % 2 == 0) {
        return Err(Error::KeyInvalid);
    }
    let q = exact_quotient(&read(modulus), &p);
    let less_one = |prime: &Number| {
        let mut less = prime.clone();
        // It is odd, so nothing is borrowed.
        less.iter_mut().take(1).for_each(|lowest| *lowest &= !1);
        less
    };
    let (p_less_one, q_less_one) = (less_one(&p), less_one(&q));
    let divisor = greatest_common_divisor(&p_less_one, &q_less_one)?;
    if divisor == 0 {
        return Err(Error::KeyInvalid);
    }
    let twos = divisor.trailing_zeros();
    let part = exact_quotient(&shifted_down(&q_less_one, twos), &[divisor >> twos]);
    // λ(n), the least common multiple of p − 1 and q − 1 (FIPS 186-5 §A.1.1).
    let order = product(&p_less_one, &part);
    let prime_2 = write(&q);
    Ok(Components {
        modulus: modulus.to_vec(),
        public_exponent: PUBLIC_EXPONENT.to_vec(),
        private_exponent: write(&inverse_of_exponent(&order)),
        exponent_1: write(&inverse_of_exponent(&p_less_one)),
        exponent_2: write(&inverse_of_exponent(&q_less_one)),
        coefficient: inverse_by_prime(&prime_2, prime)?,
        prime_1: Secret::from_slice(prime),
        prime_2,
    })
}

fn read(bytes: &[u8]) -> Number {
    let word = |bytes: &[u8]| bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    Zeroizing::new(bytes.rchunks(8).map(word).collect())
}

/// Writes a number without leading zeros, as the library does: how many it has is no secret.
fn write(number: &[u64]) -> Secret {
    let bytes: Zeroizing<Vec<u8>> =
        Zeroizing::new(number.iter().rev().flat_map(|word| word.to_be_bytes()).collect());
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    Secret::from_slice(&bytes[zeros..])
}

#[expect(clippy::cast_possible_truncation, reason = "it is taken apart into its two words")]
const fn halves(double: u128) -> (u64, u64) {
    (double as u64, (double >> 64) as u64)
}

fn product(a: &[u64], b: &[u64]) -> Number {
    let mut out = Zeroizing::new(vec![0; a.len() + b.len()]);
    for (place, factor) in a.iter().enumerate() {
        let mut carry = 0;
        for (word, other) in out[place..].iter_mut().zip(b.iter().chain(&[0])) {
            let sum = u128::from(*factor) * u128::from(*other) + u128::from(*word);
            (*word, carry) = halves(sum + u128::from(carry));
        }
    }
    out
}

/// Divides by an odd number that goes into it without a rest.
fn exact_quotient(dividend: &[u64], divisor: &[u64]) -> Number {
    let lowest = divisor.first().copied().unwrap_or(1);
    // Newton's iteration modulo 2^64: an odd number is its own inverse in 3 bits, and each step doubles them.
    let inverse = (0..5).fold(lowest, |inverse, _| {
        inverse.wrapping_mul(2_u64.wrapping_sub(lowest.wrapping_mul(inverse)))
    });
    let mut rest = Zeroizing::new(dividend.to_vec());
    let mut quotient = Zeroizing::new(Vec::with_capacity(dividend.len()));
    for place in 0..dividend.len() {
        let word = rest[place].wrapping_mul(inverse);
        quotient.push(word);
        let mut borrowed = 0;
        let divisor = divisor.iter().copied().chain(std::iter::repeat(0));
        for (from, other) in rest[place..].iter_mut().zip(divisor) {
            let (low, high) = halves(u128::from(word) * u128::from(other) + u128::from(borrowed));
            let (less, under) = from.overflowing_sub(low);
            // `high` is the largest word only where `low` is 0.
            (*from, borrowed) = (less, high + u64::from(under));
        }
    }
    quotient
}

/// Shifts down by less than 64 bits.
fn shifted_down(number: &[u64], bits: u32) -> Number {
    let above = number.iter().skip(1).chain(&[0]);
    let shifted = number.iter().zip(above).map(|(word, above)| {
        let (low, _) = halves((u128::from(*above) << 64 | u128::from(*word)) >> bits);
        low
    });
    Zeroizing::new(shifted.collect())
}

/// The inverse of the exponent modulo `m`: (1 + k·m) / e, with the one k below e that leaves no rest.
fn inverse_of_exponent(m: &[u64]) -> Number {
    // By a constant divisor the compiler multiplies, which takes the same time for all numbers.
    let digits = m.iter().rev().flat_map(|word| [48, 32, 16, 0].map(|at| word >> at & 0xffff));
    let rest = digits.fold(0, |rest, digit| (rest << 16 | digit) % EXPONENT);
    // Fermat: by the power of e − 2 = 2^16 − 1.
    let inverse = (0..16).fold(1, |power, _| power * power % EXPONENT * rest % EXPONENT);
    let mut sum = product(m, &[EXPONENT - inverse]);
    // The product is even, so nothing is carried.
    sum.iter_mut().take(1).for_each(|lowest| *lowest |= 1);
    exact_quotient(&sum, &[EXPONENT])
}

fn greatest_common_divisor(a: &Number, b: &Number) -> Result<u64, Error> {
    let (a, b) = (bignum(write(a).expose())?, bignum(write(b).expose())?);
    let (out, context) = (bignum(&[])?, context()?);
    // SAFETY: all are live. It takes the same time for all numbers of a length.
    let done = unsafe { ffi::BN_gcd(out.as_ptr(), a.as_ptr(), b.as_ptr(), context.as_ptr()) };
    check(done, Error::Library)?;
    let mut divisor = 0;
    // SAFETY: the number is live, and there is room for it. One that does not fit is refused.
    check(unsafe { ffi::BN_get_u64(out.as_ptr(), &raw mut divisor) }, Error::KeyInvalid)?;
    Ok(divisor)
}

/// The inverse of `number` modulo a prime above it, by the power of the prime less two (Fermat).
fn inverse_by_prime(number: &Secret, prime: &[u8]) -> Result<Secret, Error> {
    let (number, modulus) = (bignum(number.expose())?, bignum(prime)?);
    let (power, out, context) = (bignum(prime)?, bignum(&[])?, context()?);
    // SAFETY: the number is live.
    check(unsafe { ffi::BN_sub_word(power.as_ptr(), 2) }, Error::Library)?;
    // SAFETY: all are live, and null asks for a context of its own. It refuses a number that is not below the modulus.
    let done = unsafe {
        ffi::BN_mod_exp_mont_consttime(
            out.as_ptr(),
            number.as_ptr(),
            power.as_ptr(),
            modulus.as_ptr(),
            context.as_ptr(),
            std::ptr::null(),
        )
    };
    check(done, Error::KeyInvalid)?;
    bytes_of(out.as_ptr())
}

fn context() -> Result<Owned<ffi::BN_CTX>, Error> {
    // SAFETY: takes nothing.
    Owned::new(unsafe { ffi::BN_CTX_new() }, Error::Library)
}

#[cfg(test)]
#[path = "../../tests/timing/one_prime.rs"]
mod timing;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_whole_again_from_one_prime() {
        for bits in [2_048, 2_304, 3_072, 4_096] {
            let key = PrivateKey::generate(bits, PUBLIC_EXPONENT).unwrap();
            let short = key.to_short().unwrap();
            assert_eq!(short.len(), bits / 16);
            let modulus = key.components().unwrap().modulus;
            let again = PrivateKey::from_short(&modulus, short.expose()).unwrap();
            assert_eq!(again.to_pkcs8().unwrap().expose(), key.to_pkcs8().unwrap().expose());
        }
    }

    /// φ(n) in the place of λ(n) was usual for long, and other exponents are legal: what was given is what stays.
    #[test]
    fn a_key_of_another_kind_stays_as_it_is() {
        let other = PrivateKey::generate(2_048, &[1, 0, 3]).unwrap();
        let modulus = other.components().unwrap().modulus;
        let short = other.to_short().unwrap();
        assert_eq!(short.expose(), other.to_pkcs8().unwrap().expose());
        let again = PrivateKey::from_short(&modulus, short.expose()).unwrap();
        assert_eq!(again.to_pkcs8().unwrap().expose(), short.expose());

        let less_one = |prime: &Secret| {
            let mut number = read(prime.expose());
            number[0] -= 1;
            number
        };
        // The two are the same for every second key or fewer.
        let by_phi = || {
            let key = PrivateKey::generate(2_048, PUBLIC_EXPONENT).unwrap();
            let mut parts = key.components().unwrap();
            let phi = product(&less_one(&parts.prime_1), &less_one(&parts.prime_2));
            let exponent = write(&inverse_of_exponent(&phi));
            let other = exponent.expose() != parts.private_exponent.expose();
            parts.private_exponent = exponent;
            other.then(|| PrivateKey::from_components(&parts).unwrap())
        };
        let key = std::iter::repeat_with(by_phi).flatten().next().unwrap();
        assert_eq!(key.to_short().unwrap().expose(), key.to_pkcs8().unwrap().expose());
    }

    #[test]
    fn what_is_no_prime_of_the_modulus_is_refused() {
        let key = PrivateKey::generate(2_048, PUBLIC_EXPONENT).unwrap();
        let (modulus, prime) = (key.components().unwrap().modulus, key.to_short().unwrap());
        let other = PrivateKey::generate(2_048, PUBLIC_EXPONENT).unwrap().to_short().unwrap();
        let changed = |byte: usize| {
            let mut bytes = prime.expose().to_vec();
            bytes[byte] ^= 1;
            Secret::from_vec(bytes)
        };
        let wrong = [
            other,
            changed(0),
            changed(64),
            changed(127),
            Secret::from_slice(&prime.expose()[1..]),
            Secret::from_slice(&[]),
            Secret::from_slice(&[0]),
            Secret::from_slice(&[1]),
            Secret::from_slice(&modulus),
        ];
        for secret in wrong {
            assert!(PrivateKey::from_short(&modulus, secret.expose()).is_err());
            for modulus in [&[][..], &[0], &[1], &[3], &modulus[1..]] {
                assert!(PrivateKey::from_short(modulus, secret.expose()).is_err());
            }
        }
    }

    #[test]
    fn a_quotient_times_its_divisor_is_the_dividend() {
        let a = [u64::MAX, 0, 7, u64::MAX];
        for b in [vec![1], vec![u64::MAX], vec![u64::MAX, u64::MAX], vec![3, 0, u64::MAX]] {
            let whole = product(&a, &b);
            let quotient = exact_quotient(&whole, &b);
            assert_eq!(quotient[..4], a);
            assert!(quotient[4..].iter().all(|word| *word == 0));
        }
    }
}
