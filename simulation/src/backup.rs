//! Takes a backup during the faults, and restores it as a new cluster.

use std::time::Duration;

use casemate_crypto::{digest, hybrid};
use casemate_hsm::{EmptyModule, Restored, ThisHsm};
use casemate_protocol::messages::{
    Answer, Ask, BackUp, BackupHeader, BackupPiece, Empty, JoinRequest, Request, Restore,
};
use casemate_protocol::{Error, Retry, statements};
use prost::Message as _;

use crate::application::{Application, NoAnswer};
use crate::customer::{Customer, of_usual_length};
use crate::history::OperationHistory;
use crate::machine::Ids;
use crate::network::KEEPER;
use crate::random::Random;
use crate::world::World;

/// The pause before retrying an interrupted backup.
const PAUSE: Duration = Duration::from_millis(100);

/// A backup's records, and the interval of the history in which it started.
pub(crate) struct Backup {
    pub(crate) records: Vec<Vec<u8>>,
    pub(crate) begun: (u64, u64),
}

impl World {
    /// Logs in, waits for `after`, by when the HSM may be partitioned, and retries until a backup completes.
    pub(crate) async fn back_up(
        &self,
        history: &OperationHistory,
        after: Duration,
        mut random: Random,
    ) -> Result<Backup, String> {
        let admin = Application::new(self, KEEPER, Some(Self::admin()), random.split());
        admin.any_hsm().await;
        self.simulation.sleep(after).await;
        loop {
            if let Some(backup) = read(&admin, history).await? {
                self.note(&format!("a backup of {} records is whole", backup.records.len()));
                return Ok(backup);
            }
            self.simulation.sleep(PAUSE).await;
            admin.log_in_again();
        }
    }
}

/// Reads a backup from one HSM, or returns `None` if that is interrupted.
async fn read(admin: &Application, history: &OperationHistory) -> Result<Option<Backup>, String> {
    let Some(hsm) = admin.any_hsm().await else { return Ok(None) };
    let (mut request, mut records) = (BackUp::default(), Vec::new());
    let mut begun = (history.call(), 0);
    loop {
        let answer = match admin.ask_only(hsm, Ask::BackUp(request.clone())).await {
            Ok(answer) => answer,
            // The HSM may have restarted.
            Err(NoAnswer::Unknown | NoAnswer::Refused(Error::BackupUnknown)) => return Ok(None),
            Err(NoAnswer::Refused(error)) if error.retry() != Retry::Never => return Ok(None),
            Err(NoAnswer::Refused(error)) => return Err(format!("a backup is refused: {error}")),
        };
        let Answer::BackupPiece(BackupPiece { backup, record, last }) = answer else {
            return Err("a backup gets an unexpected response".to_owned());
        };
        if records.is_empty() {
            begun.1 = history.call();
        }
        records.push(record);
        if last {
            return Ok(Some(Backup { records, begun }));
        }
        request = BackUp { backup, piece: request.piece + 1, ..BackUp::default() };
    }
}

/// Creates an empty HSM whose signature has the usual length.
pub(crate) fn empty_module(
    this: &ThisHsm,
    random: &Random,
) -> Result<(EmptyModule, JoinRequest), String> {
    let make = || {
        let ids = Box::new(Ids::new(random.clone()));
        let module = EmptyModule::new(this.clone(), ids).map_err(|error| error.to_string())?;
        let (Answer::JoinRequests(identity), _) = ask(&module, Ask::Module(Empty {}))? else {
            return Err("an empty module says nothing of itself".to_owned());
        };
        let identity = identity.requests.into_iter().next().unwrap_or_default();
        Ok((module, identity))
    };
    of_usual_length(make, |(_, identity)| identity.signature.len())
}

fn ask(module: &EmptyModule, ask: Ask) -> Result<(Answer, Option<Restored>), String> {
    let request = Request { ask: Some(ask), ..Request::default() }.encode_to_vec();
    let taken = module.answer(request.into());
    match taken.reply.answer {
        Some(Answer::Error(error)) => {
            Err(format!("an empty module refuses: {}", Error::from(error)))
        }
        Some(answer) => Ok((answer, taken.restored.map(|restored| *restored))),
        None => Err("an empty module answers nothing".to_owned()),
    }
}

impl Customer {
    /// Restores a backup onto an empty HSM.
    pub(crate) fn restore(
        &self,
        (module, identity): (&EmptyModule, &JoinRequest),
        records: &[Vec<u8>],
    ) -> Result<Restored, String> {
        let header = records.first().map_or(&[][..], Vec::as_slice);
        let key = self.open(header, identity)?;
        for (number, record) in records.iter().enumerate() {
            let part = Restore {
                restoration: vec![7; 16],
                piece: u64::try_from(number).unwrap_or(u64::MAX),
                record: record.clone(),
                last: number + 1 == records.len(),
                key: if number == 0 { key.clone() } else { Vec::new() },
                ..Restore::default()
            };
            if let (_, Some(restored)) = ask(module, Ask::Restore(part))? {
                return Ok(restored);
            }
        }
        Err("a whole backup gives no cluster".to_owned())
    }

    /// Decrypts a backup's key, and seals it to one HSM.
    fn open(&self, header: &[u8], identity: &JoinRequest) -> Result<Vec<u8>, String> {
        let read = BackupHeader::decode(header).map_err(|error| error.to_string())?;
        let context = statements::backup(&read);
        let mut keys = read.keys.iter();
        let opened = keys.find_map(|sealed| self.recipient().open(&context, &sealed.sealed).ok());
        let opened = opened.ok_or("the customer's key does not open the backup")?;
        let bound = statements::restore(&digest::sha256(&[header]), identity, false);
        hybrid::seal(&identity.receiving_key, &bound, opened.expose())
            .map_err(|error| error.to_string())
    }
}
