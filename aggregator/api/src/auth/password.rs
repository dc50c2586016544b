//! Passwords, which are hashed with argon2id.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argon2::password_hash::phc;
use argon2::{Argon2, PasswordHasher as _, PasswordVerifier as _};
use tiercel_rest::Secret;
use tiercel_state::PasswordHash;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::ApiError;

/// Shorter passwords can be guessed from their hash.
const CHARACTERS_MIN: usize = 12;
/// Limit for the length of a password, and so for the work that a request can cause.
const BYTES_MAX: usize = 1024;

/// Limit for the hashes that are computed at the same time. Each hash takes 20 MiB and about 20 ms
/// of a core, and the node needs its cores for alerts.
const PARALLEL_MAX: usize = 2;
/// Addresses are spread over this many queues, so that the logins of one attacker do not delay the
/// logins of everybody else.
const QUEUES: usize = 64;
/// Limit for waiting logins in a queue.
const QUEUED_MAX: usize = 4;
/// When to retry if the queue is full.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The password of an unknown user is compared with this hash, so that the login takes as long as
/// for a known user.
const DUMMY_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5bm9ib2R5bm9ib2Q$tXWnCCG9GQ3kPOtyKKBy2hYaYd4RkSm+rwEFFIbHLbQ";

/// Computes the hashes of passwords, with limits for how many run and wait.
#[derive(Debug)]
pub(crate) struct Passwords {
    running: Arc<Semaphore>,
    queues: [Semaphore; QUEUES],
    hasher: RandomState,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            running: Arc::new(Semaphore::new(PARALLEL_MAX)),
            queues: std::array::from_fn(|_| Semaphore::new(QUEUED_MAX)),
            hasher: RandomState::new(),
        }
    }
}

impl Passwords {
    pub(crate) async fn hash(
        &self,
        address: IpAddr,
        password: Secret,
    ) -> Result<PasswordHash, ApiError> {
        if is_too_short(&password) {
            return Err(invalid_length());
        }
        let Secret(password) = password;
        self.compute(address, move || hash_password(&password))
            .await?
    }

    /// Returns whether the password is right. Takes the same time if the user has none.
    pub(crate) async fn verify(
        &self,
        address: IpAddr,
        password: Secret,
        hash: Option<PasswordHash>,
    ) -> Result<bool, ApiError> {
        let Secret(password) = password;
        if password.len() > BYTES_MAX {
            return Ok(false);
        }
        let verify = move || {
            let text = hash
                .as_ref()
                .map_or(DUMMY_HASH, |PasswordHash(text)| &**text);
            let parsed = phc::PasswordHash::new(text);
            let is_equal = parsed.is_ok_and(|parsed| {
                Argon2::default()
                    .verify_password(password.as_bytes(), &parsed)
                    .is_ok()
            });
            is_equal && hash.is_some()
        };
        self.compute(address, verify).await
    }

    /// Runs the computation of a hash on a blocking thread, with limits for how many run and wait.
    /// Fails if the queue for the client's address is full.
    async fn compute<T: Send + 'static>(
        &self,
        address: IpAddr,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        // Addresses are spread over several queues, so that one attacker does not delay all other
        // logins.
        let queue =
            usize::try_from(self.hasher.hash_one(address) % QUEUES as u64).unwrap_or_default();
        let _queued = self.queues[queue]
            .try_acquire()
            .map_err(|_| ApiError::TooManyLogins {
                retry_after: RETRY_AFTER,
            })?;
        let running = self
            .running
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| FAILED)?;

        // The thread owns the permit, because it continues even if the client disconnects.
        let computed = spawn_blocking(move || {
            let _running = running;
            compute()
        });
        computed.await.map_err(|_| FAILED)
    }
}

const FAILED: ApiError = ApiError::Internal {
    message: "failed to compute the hash of a password",
};

/// Returns whether a password is too short for users to choose. The configured password of the
/// first user may be this short, but must then be changed at the first login.
pub(crate) fn is_too_short(Secret(password): &Secret) -> bool {
    password.chars().count() < CHARACTERS_MIN
}

fn invalid_length() -> ApiError {
    let hint = format!("at least {CHARACTERS_MIN} characters, such as four random words");
    ApiError::parameter("password", "too short or too long", hint)
}

/// Returns the hash of a new password with the recommended parameters and a random salt.
pub(crate) fn hash_password(password: &str) -> Result<PasswordHash, ApiError> {
    if password.is_empty() || password.len() > BYTES_MAX {
        return Err(invalid_length());
    }
    let hash = Argon2::default()
        .hash_password(password.as_bytes())
        .map_err(|_| FAILED)?;
    Ok(PasswordHash(hash.to_string().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_right_password_matches_and_nobody_has_one() {
        let (passwords, address) = (Passwords::default(), IpAddr::from([127, 0, 0, 1]));
        let secret = |text: &str| Secret(text.to_owned());
        let hash = passwords
            .hash(address, secret("correct horse battery"))
            .await
            .unwrap();
        let verify = async |text: &str, hash: Option<&PasswordHash>| {
            passwords
                .verify(address, secret(text), hash.cloned())
                .await
                .unwrap()
        };

        assert!(verify("correct horse battery", Some(&hash)).await);
        assert!(!verify("correct horse", Some(&hash)).await);

        // An unknown user has no hash. The password is compared with `DUMMY_HASH`, and is rejected
        // even if it matches.
        assert!(!verify("nobody", None).await);

        // A new password needs at least 12 characters.
        assert!(matches!(
            passwords.hash(address, secret("short")).await,
            Err(ApiError::InvalidParameter { .. })
        ));

        // The parameters of a hash set the cost of a comparison, so the dummy needs those of a real
        // hash.
        let parameters = |text: &str| phc::PasswordHash::new(text).unwrap().params.to_string();
        assert_eq!(
            parameters(DUMMY_HASH),
            parameters(&hash.0),
            "unknown users take the same time"
        );
    }
}
