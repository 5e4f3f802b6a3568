//! The stable code of every error and every check. Each code has a page in `docs/errors`, which `peer explain` prints.
//!
//! Outside this process a code is always written `PEER1234`: in JSON, in the job table, in gossip and on the terminal.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! error_codes {
    ($($name:ident = $number:literal,)+) => {
        /// Identifies a kind of error, or a check of `peer check`. A check has the same code whether it passes or fails.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum ErrorCode {
            $($name,)+
            /// A code that only a newer peer knows. It is stored, forwarded and printed unchanged.
            Unknown(u16),
        }

        impl ErrorCode {
            /// Every code of this build, in ascending order.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            pub fn number(self) -> u16 {
                match self {
                    $(Self::$name => $number,)+
                    Self::Unknown(number) => number,
                }
            }

            fn from_number(number: u16) -> Self {
                match number {
                    $($number => Self::$name,)+
                    _ => Self::Unknown(number),
                }
            }
        }
    };
}

error_codes! {
    // cluster.toml
    ClusterFileSyntax = 1001,
    ClusterFileUnknownKey = 1002,
    ClusterFileInvalidValue = 1004,
    ClusterFileMissingKey = 1005,
    ClusterFileUnreadable = 1007,

    // Commands and listeners
    UnknownJob = 1051,
    PeerNotReady = 1052,
    Usage = 1053,
    InvalidJobText = 1055,
    UnknownPath = 1056,
    ForeignRequest = 1057,
    ShellLineTooLong = 1058,
    NoPeerAnswers = 1059,
    LocalFailure = 1060,
    JobNotStreaming = 1061,
    ListenerPortUnavailable = 1062,
    VerifyWaitAborted = 1064,
    UnknownPeer = 1067,
    CopyFailed = 1068,
    NoAlertReceiver = 1069,

    // job.toml
    JobFileSyntax = 1101,
    JobFileUnknownKey = 1102,
    JobFileInvalidValue = 1104,
    JobFileMissingKey = 1105,
    InvalidConstraint = 1107,
    JobCompleted = 1110,
    NeedsMysqlTarget = 1111,
    ImportedJobDiffers = 1112,
    CertificatePinned = 1113,
    NoTableSelected = 1121,
    TargetTableCollision = 1122,
    InvalidColumnSelection = 1123,
    InvalidRowFilter = 1124,
    InvalidTransform = 1125,
    MaskAtRisk = 1126,
    MaskKeyUnusable = 1127,
    SecretLimitsExceeded = 1128,
    UntrustedDefinition = 1129,
    ColumnNamesNotLogged = 1130,

    // Transport
    ClusterKeyMismatch = 1201,
    ClusterNameMismatch = 1202,
    WireVersionMismatch = 1203,
    PeerIdentityMismatch = 1204,
    PeerConnectionLost = 1206,
    PeerPortUnavailable = 1207,
    MalformedPeerMessage = 1208,
    PeerRefused = 1209,
    PeerRevoked = 1210,
    KeyFileMissing = 1211,
    KeyFileUnusable = 1212,
    KeyFileInvalid = 1213,
    KeyFileExists = 1215,
    KeyGenerationFailed = 1216,
    AdvertisedAddressUnreachable = 1217,
    TaskPeersUnreachable = 1218,
    NoDirectLink = 1219,

    // MySQL
    DatabaseUnreachable = 1301,
    DatabaseConnectionLost = 1302,
    LoginRefused = 1304,
    MissingPrivilege = 1305,
    LockConflict = 1307,
    StatementRefused = 1308,
    DatabaseTlsFailed = 1310,
    UnexpectedServerReply = 1311,
    FenceLost = 1312,
    TargetPositionMoved = 1313,
    RowConflict = 1314,
    Unsuitable = 1315,
    ForeignProgress = 1316,
    UnreadableRow = 1317,
    NotReplicable = 1318,
    BrokenBinlogStream = 1319,
    FencedOut = 1320,
    DdlFailed = 1321,
    DdlPaused = 1322,
    HistoryChanged = 1323,
    ProgressLost = 1324,
    StatementForbidden = 1325,
    BinlogPurged = 1326,
    TargetTableMissing = 1327,
    UntrustedCreator = 1328,

    // Checks that a job must pass
    DatabaseLogin = 1351,
    ServerVersion = 1352,
    BinlogDisabled = 1353,
    GtidMode = 1354,
    BinlogFormat = 1356,
    BinlogRowImage = 1357,
    BinlogPartialJson = 1358,
    BinlogCommitOrder = 1359,
    SourcePrivileges = 1360,
    SourceTable = 1362,
    TargetReadOnly = 1363,
    SameServer = 1365,
    TargetPrivileges = 1366,
    BinlogFilter = 1367,
    UnloggedReplication = 1368,
    DdlNotSkippable = 1371,

    // Flows
    StreamEnded = 1404,
    RowTooLarge = 1406,
    TaskDied = 1408,
    XaTooLarge = 1410,

    // Kafka
    KafkaUnreachable = 1501,
    KafkaLoginRefused = 1502,
    KafkaNotAuthorized = 1503,
    KafkaOutcomeUnknown = 1504,
    KafkaRejected = 1505,
    KafkaTopic = 1506,
    KafkaMetaTopic = 1507,
    KafkaFormat = 1508,
    KafkaTransactionTooLarge = 1509,
    KafkaDdlResultUnknown = 1510,
    KafkaDeliveryRisk = 1511,
    KafkaHangingTransaction = 1512,
    KafkaMissingDeletes = 1513,
    KafkaStaleTable = 1514,
    KafkaUnsuitableBroker = 1515,

    // data_dir
    DataDirLocked = 1601,
    DataFileCorrupt = 1602,
    UnknownDataFormat = 1603,
    DataDirUnusable = 1604,
    DataDirCloned = 1606,

    // Gossip
    GossipStateRejected = 1651,
    TableExchangeIncomplete = 1654,
    JobTableTooLarge = 1655,

    // Operations on jobs and peers
    JobNotRunningHere = 1701,
    JobExists = 1703,
    JobVersionChanged = 1704,
    ConcurrentJobVersions = 1706,
    VersionNotRevertible = 1707,
    DrainUnanswered = 1709,
    TargetCommandFailed = 1710,
    IncompatibleUpdate = 1711,
    UnknownPeerRequest = 1712,
    PeerStillAlive = 1713,
    UnknownSetting = 1714,
    PlanTablesUnknown = 1721,
    TargetUnreadable = 1731,
    TransactionAlreadyApplied = 1732,
    VerifyUnavailable = 1740,
    UnknownTable = 1741,
    VerifyAlreadyRunning = 1742,
    SharedTableResync = 1743,
    WaitTimedOut = 1744,
    UnsafeRepair = 1745,
    InvalidGroupChange = 1746,
    UnfitPrimary = 1747,
    TaskNotMoved = 1748,
    NoPeerForDatabase = 1749,
    NoElectionQuorum = 1750,

    // Further checks of the databases
    UnencryptedConnection = 1801,
    PasswordInJob = 1802,
    BinlogChecksum = 1803,
    SourceServerId = 1804,
    BinlogRetention = 1806,
    StartPosition = 1807,
    PreparedXa = 1808,
    SourcePrograms = 1809,
    ParentTableNotInJob = 1810,
    JobsWritingToSource = 1811,
    TableLocation = 1812,
    TargetEvents = 1813,
    TargetDurability = 1814,
    TargetIsReplica = 1815,
    TargetBinlog = 1816,
    TargetRequiresPrimaryKey = 1817,
    DuplicateServerId = 1818,
    TargetOlderThanSource = 1819,
    TargetPacketSize = 1820,
    NameCaseMismatch = 1821,
    MissingCollation = 1822,
    TargetTriggers = 1823,
    TargetTable = 1824,
    ExternalForeignKeys = 1825,
    OverlappingJobs = 1826,
    TargetTimeZone = 1827,
    TablesNotChecked = 1828,
    LockTablesPrivilege = 1829,
    OnlineDdlTables = 1830,
    ForeignSessions = 1831,
    ReplicaIdCollision = 1832,
    SourcePurgeBacklog = 1833,
    CascadesToKafka = 1836,
    ConnectionLimit = 1837,

    // Checks of the cluster
    SourceReachability = 1851,
    TargetReachability = 1852,
    SourcePlacement = 1853,
    SinkPlacement = 1854,
    ClockSkew = 1855,
    SideNotChecked = 1856,

    // Table definitions
    SchemaCollation = 2011,
    DefinitionRejected = 2041,
    DefinitionsNotTried = 2042,
    CreateTablePrivilege = 2043,
    ConstraintNameTaken = 2044,
    TimestampCheckNotEnforced = 2045,
    GeneratedFromTimestamp = 2046,
    GeneratedColumnFails = 2047,
    PlainColumnsNeedFullRows = 2048,
    DefinitionTranslated = 2050,

    // Topologies, failover and cut-over
    InvisibleTables = 2061,
    ReplicationLoop = 2062,
    WaitingForTransaction = 2063,
    SourceFailover = 2064,
    UnfitStandby = 2065,
    KeyCollisionRisk = 2067,
    ConflictPolicyMismatch = 2068,
    UnresolvableConflicts = 2069,
    UnknownDatabaseGroup = 2070,
    CutoverFailed = 2071,
    ClosedSourceWritten = 2072,
    PromotionFailed = 2073,
    OldSourceReturned = 2074,
    StandbyIncomplete = 2075,
    SourceEngine = 2076,

    // Secrets and server identity
    SecretMissing = 2082,
    SecretUnusable = 2084,
    UnprovenServer = 2085,
    ServerIdentity = 2088,
    SecretUseForbidden = 2089,

    // Rejected input
    ShellForeignProtocol = 2101,
    ShellGreetingRequired = 2102,
    ProtectedSchema = 2103,
    TooManyPatterns = 2104,
    InvalidSnapshot = 2110,
    KeyFileOfOtherCluster = 2122,
    KeyFileWrongPurpose = 2123,

    // Access
    Unauthenticated = 2201,
    RoleForbids = 2202,
    TokenForOtherJobs = 2203,
    InvalidToken = 2204,
    DatabasesNewToCaller = 2205,
    TokenChangeRefused = 2206,
    ForeignLocalListener = 2207,
    UnprovenPeer = 2208,
    SocketUnavailable = 2209,
    AccessGroupUnusable = 2210,
    ForeignTargetTables = 2211,
    RevocationRefused = 2212,
    LeadershipLost = 2213,
    ServerNotAccepted = 2230,
    GrantOnSystemSchema = 2231,
    AccessNotApproved = 2232,
    TestAlertUndelivered = 2301,
    NoPrimary = 2401,
    SeveralPrimaries = 2402,
    MultiPrimaryGroup = 2403,
    UnsupportedProxy = 2404,
    StandbyOpened = 2405,
    FormerPrimary = 2406,
    RoleUnknown = 2407,
    SourceReplicaStopped = 2408,
    GroupReplicationRules = 2409,
    RowsInherited = 2410,
}

impl ErrorCode {
    /// Whether the error can be fixed without changing the job: a refused login, a missing privilege, a read-only target or an
    /// unverified server identity. A running job retries these errors because they are often temporary. For example, a rotated
    /// password never reaches the server and the job at the same moment.
    pub fn is_fixable_on_server(self) -> bool {
        matches!(
            self,
            Self::LoginRefused
                | Self::MissingPrivilege
                | Self::DatabaseTlsFailed
                | Self::SourcePrivileges
                | Self::LockTablesPrivilege
                | Self::TargetReadOnly
                | Self::TargetPrivileges
                | Self::UnprovenServer
        )
    }

    /// Whether a database was unreachable, dropped the connection or did not answer.
    pub fn is_connection_failure(self) -> bool {
        matches!(self, Self::DatabaseUnreachable | Self::DatabaseConnectionLost)
    }

    /// Whether the error concerns a secret or a server's identity, which must be verified before a secret is sent to that server.
    pub fn is_secret_error(self) -> bool {
        matches!(
            self,
            Self::SecretUseForbidden | Self::SecretMissing | Self::SecretUnusable | Self::UnprovenServer | Self::ServerIdentity
        )
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("PEER{:04}", self.number()))
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an error code of the form PEERnnnn")]
pub struct ParseErrorCodeError;

impl FromStr for ErrorCode {
    type Err = ParseErrorCodeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.strip_prefix("PEER").and_then(|digits| digits.parse().ok());
        number.map(Self::from_number).ok_or(ParseErrorCodeError)
    }
}

/// Compares with the printed form, so that a test can pin the number that users see.
impl PartialEq<&str> for ErrorCode {
    fn eq(&self, text: &&str) -> bool {
        text.parse() == Ok(*self)
    }
}

impl Serialize for ErrorCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ErrorCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_sorted_and_round_trip() {
        assert!(ErrorCode::ALL.is_sorted_by(|a, b| a.number() < b.number()));
        for code in ErrorCode::ALL {
            let json = serde_json::to_value(code).expect("serializes");
            assert_eq!(json, format!("PEER{}", code.number()));
            assert_eq!(serde_json::from_value::<ErrorCode>(json).expect("deserializes"), *code);
        }
    }

    #[test]
    fn unknown_code_round_trips() {
        let code: ErrorCode = serde_json::from_str(r#""PEER9876""#).expect("deserializes");
        assert_eq!(code, ErrorCode::Unknown(9876));
        assert_eq!(serde_json::to_value(code).expect("serializes"), "PEER9876");
        assert_eq!("1314".parse::<ErrorCode>(), Err(ParseErrorCodeError));
    }
}
